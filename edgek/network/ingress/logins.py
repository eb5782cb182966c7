"""HAProxy rules for password logins and forward logins. Pure.

A hash is checked once for each password: a map then holds the SHA-1 of the user's last good one.

A Lua action asks the login server. HAProxy goes on after a Lua error, so the next rule refuses the
request unless the action has set a variable. Lua's own HTTP client retries and has no deadline or
size limit, so the action speaks to a private frontend, which does TLS, names and timeouts.

The login server gets X-Forwarded-Method, -Proto, -Host, -Uri and -For, X-Original-URL,
X-Original-Method and X-Real-IP from the proxy, never from the client. A refusal goes to the client
without its body if that is over 14 kB. The named headers of the answer are first removed from the
client's request in every spelling, so `Remote_User: root` never reaches the application.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from posixpath import dirname

from edgek.network.ingress import servers
from edgek.network.ingress.text import Put, answer, digest, literal, quoted
from edgek.network.routes.model import Backend, BasicLogin, ErrorPage, ForwardLogin, Login, Route

ANSWER_S = 5  # for the head of a login server's answer
FAILURES_MAX = 10  # wrong passwords from one address in ten seconds; each costs a hash
_SHA1 = "{SHA}"


def rules(login: Login, put: Put) -> Iterable[str]:
    """For the backend of a route."""
    if isinstance(login, ErrorPage):  # A later page goes before an earlier one.
        parts = (login.statuses, login.rewrites)
        ranges = ("_".join("-".join(map(str, each)) for each in part) for part in parts)
        page = ":".join((_name(login.server), f"x{login.path.encode().hex()}", *ranges))
        return [f"http-request set-var(txn.error_pages) str({page}/),concat(,txn.error_pages)"]
    return _basic(login, put) if isinstance(login, BasicLogin) else _forward(login, put)


def sections(routes: Iterable[Route], put: Put) -> list[str]:
    """What the logins of these routes refer to."""
    found: dict[str, Iterable[str]] = {}
    for login in (step for route in routes for step in route.filters if isinstance(step, Login)):
        if isinstance(login, BasicLogin):
            found["backend logins"] = [
                "stick-table type ipv6 size 10k expire 1m store gpc0_rate(10s)"
            ]
            hashed = ((name, text) for name, text in login.users if not text.startswith(_SHA1))
            users = [f"user {quoted(name)} password {quoted(text)}" for name, text in hashed]
            found[f"userlist {_name(login.users)}"] = users
            continue
        found["global"] = [f"lua-load-per-thread {put('lua', _SCRIPT)}"]
        found["frontend login"] = [
            f"bind {_socket(put)} mode 600",
            "option http-server-close",
            "use_backend login.%[path,bytes(1)]",
        ]
        found[f"backend login.{_name(login.server)}"] = _server(login.server, put)
        if _has_name(login.server):
            found["resolvers login"] = ["parse-resolv-conf", "accepted_payload_size 1232"]
    return ["\n  ".join((title, *found[title])) + "\n" for title in sorted(found)]


def _basic(login: BasicLogin, put: Put) -> Iterator[str]:
    name = _name(login.users)
    digests = ((user, text) for user, text in login.users if text.startswith(_SHA1))
    lines = (
        f"{user.encode().hex().upper()} {text.removeprefix(_SHA1)}\n" for user, text in digests
    )
    passwords = put("users", f"# {name}\n{''.join(lines)}")
    known = f"{{ http_auth_user,hex,map_str({passwords}),strcmp(txn.password) eq 0 }}"
    new = f"{{ var(txn.password) -m found }} !{known}"
    realm = "".join(c for c in login.realm[:200] if c.isprintable()) or "Login"
    realm = realm.replace("\\", "\\\\").replace('"', '\\"')
    challenge = literal(f'Basic realm="{realm}", charset="UTF-8"')
    # The application could take its user from another of these headers than the one checked.
    yield "http-request deny status 400 if { req.fhdr_cnt(authorization) gt 1 }"
    yield "http-request set-var(txn.password) http_auth_pass,sha1,base64"
    # An IPv6 /64 counts as one address. A password that was already accepted is never throttled.
    yield f"http-request track-sc2 src,ipmask(32,64) table logins if {new}"
    yield (
        f"{answer(429, 'too many wrong passwords')} hdr Retry-After 10 "
        f"if {new} {{ sc2_gpc0_rate ge {FAILURES_MAX} }}"
    )
    yield (
        f"http-request set-map({passwords}) %[http_auth_user,hex] %[var(txn.password)] "
        f"if {new} {{ http_auth({name}) }}"
    )
    yield f"http-request sc-inc-gpc0(2) if {new}"
    yield (
        f"{answer(401, 'this page needs a login')} hdr WWW-Authenticate {challenge} unless {known}"
    )
    if login.remove_header:
        yield "http-request del-header Authorization"


def _forward(login: ForwardLogin, put: Put) -> Iterator[str]:
    texts = (login.host, login.path, " ".join(login.identity), login.sign_in)
    words = " ".join(f"x{text.encode().hex()}" for text in texts)
    yield "http-request unset-var(txn.logged_in)"
    yield f"http-request lua.login {_socket(put)} {_name(login.server)} {words}"
    yield (
        f"{answer(503, 'the login server gave no usable answer')} "
        "unless { var(txn.logged_in) -m found }"
    )
    yield "http-response lua.login_cookies if { var(txn.login_cookies) -m found }"


def _server(server: Backend, put: Put) -> Iterator[str]:
    yield f"timeout server {ANSWER_S}s"
    yield "http-request set-uri %[req.fhdr(x-original-login)]"
    yield "http-request del-header x-original-login"
    if _has_name(server):
        # A name in a `server` line would make each reload wait for DNS.
        yield f"http-request do-resolve(txn.address,login,ipv4) str({server.address})"
        name = servers.name_of(server)
        yield from servers.destination(f"str({name})")
        yield f"server 0.{name} 0.0.0.0:{server.port}{servers.options(server, put)}"
    elif server.address or server.is_direct:
        yield from servers.rules([server], put)


def _has_name(server: Backend) -> bool:
    return server.address.rpartition(".")[2][:1].isalpha()


def _socket(put: Put) -> str:
    return f"unix@{dirname(put('lua', _SCRIPT))}/login.sock"


def _name(value: object) -> str:
    return digest(repr(value))


_SCRIPT = r"""
local ANSWER_MAX = 14000  -- bytes of head and body that still fit into one of HAProxy's buffers
local FRAMING = {host = 1, connection = 1, ["keep-alive"] = 1, ["content-length"] = 1, te = 1,
  ["transfer-encoding"] = 1, trailer = 1, upgrade = 1, expect = 1, ["accept-encoding"] = 1}

local function decoded(word)
  return (word:sub(2):gsub("..", function(pair) return string.char(tonumber(pair, 16)) end))
end

local function escaped(text, class)
  return (text:gsub(class, function(char) return ("%%%02X"):format(char:byte()) end))
end

-- Many applications read Remote_User as Remote-User.
local function normalised(name) return (name:lower():gsub("%W", "-")) end

local function question(txn, server, host, path, identity, vars)
  local lines = {"GET /" .. server .. " HTTP/1.1", "host: " .. host, "connection: close",
    "x-original-login: " .. path:gsub("%$([%w_]+)", vars),
    "x-original-url: " .. vars.scheme .. "://" .. vars.http_host .. vars.request_uri,
    "x-original-method: " .. vars.request_method, "x-forwarded-method: " .. vars.request_method,
    "x-forwarded-proto: " .. vars.scheme, "x-forwarded-host: " .. vars.http_host,
    "x-forwarded-uri: " .. vars.request_uri,
    "x-forwarded-for: " .. txn.sf:src(), "x-real-ip: " .. txn.sf:src()}
  for name, values in pairs(txn.http:req_get_headers()) do
    local plain = normalised(name)
    local claimed = plain:find("^x%-forwarded%-") or plain:find("^x%-original%-")
      or plain == "x-real-ip" or identity[plain] and name ~= "authorization" and name ~= "cookie"
    if identity[plain] then txn.http:req_del_header(name) end
    if not (claimed or FRAMING[plain]) then
      for index = 0, #values do lines[#lines + 1] = name .. ": " .. values[index] end
    end
  end
  return table.concat(lines, "\r\n") .. "\r\n\r\n"
end

-- Returns the headers, whether the body has chunks, and the size of the head.
local function head(socket)
  local headers, chunked, size = {}, false, 0
  while true do
    local line = assert(socket:receive("*l"))
    if line == "" then return headers, chunked, size end
    local name, value = line:match("^([^:]+): ?(.*)")
    name, size = name:lower(), size + #line + 8
    chunked = chunked or name == "transfer-encoding"
    if not FRAMING[name] then headers[#headers + 1] = {name, value} end
  end
end

local function body(socket, chunked, room)
  local text, parts, at = room > 0 and socket:receive(room) or "", {}, 1
  if #text >= room then return "" end
  while chunked do
    local size, start = text:match("^(%x+)[^\n]*\n()", at)
    if not size then return table.concat(parts) end
    at = start + tonumber(size, 16) + 2
    parts[#parts + 1] = text:sub(start, at - 3)
  end
  return text
end

local function admit(txn, headers, identity)
  for _, header in ipairs(headers) do
    local name, value = table.unpack(header)
    if name == "set-cookie" then
      txn:set_var("txn.login_cookies", (txn:get_var("txn.login_cookies") or "") .. value .. "\n")
    end
    if identity[normalised(name)] and txn.http:req_add_header(name, value) == false then return end
  end
  txn:set_var("txn.logged_in", true)
end

-- Returns the socket, which is at the headers, and the status if there is an answer.
local function ask(address, asked)
  local socket = core.tcp()
  socket:settimeout(90)  -- The private frontend gives up first.
  local line = socket:connect(address) and socket:send(asked) and socket:receive("*l")
  return socket, tonumber((line or ""):match("^HTTP/1%.%d ([2-5]%d%d)"))
end

local function within(ranges, status)
  for low, high, new in ranges:gmatch("(%d+)-(%d+)-?(%d*)") do
    if tonumber(low) <= status and status <= tonumber(high) then return tonumber(new) or status end
  end
end

-- Returns the server and the path of the page that replaces a refusal, and the client's status.
local function error_page(txn, status, vars)
  local pages = txn:get_var("txn.error_pages") or ""
  for server, path, statuses, rewrites in pages:gmatch("([^:]+):(%w+):([^:]*):([^/]*)/") do
    if within(statuses, status) then
      local new = within(rewrites, status) or status
      local url = escaped(vars.scheme .. "://" .. vars.http_host .. vars.request_uri, "[^%w._~-]")
      local words = {status = new, originalStatus = status, url = url}
      return server, decoded(path):gsub("{(%a+)}", words), new
    end
  end
end

core.register_action("login", {"http-req"}, function(txn, address, server, host, path, names, to)
  local uri, identity, sign_in = escaped(txn:get_var("txn.uri"), "[%c ]"), {}, decoded(to)
  local vars = {scheme = txn:get_var("txn.scheme"), request_method = txn.sf:method(),
    host = txn:get_var("txn.host") or "", http_host = txn.sf:req_fhdr("host"),
    request_uri = uri, escaped_request_uri = escaped(uri, "[^%w._~-]")}
  for name in decoded(names):gmatch("%S+") do identity[normalised(name)] = true end
  local asked = question(txn, server, decoded(host), decoded(path), identity, vars)
  local socket, status = ask(address, asked)
  if not status then return socket:close() end
  local headers, chunked, size = head(socket)
  if status < 300 then
    socket:close()
    return admit(txn, headers, identity)
  end
  local pages, page, new = error_page(txn, status, vars)
  if pages then  -- Whatever it answers goes to the client, and admits nobody.
    socket:close()
    socket, status = ask(address, question(txn, pages, vars.http_host, page, identity, vars))
    if not status then return socket:close() end
    status, headers, chunked, size = new, head(socket)
  end
  local redirected, reply = status == 401 and sign_in ~= "", txn:reply()
  reply:set_status(redirected and 302 or status)
  for _, header in ipairs(headers) do
    if not redirected or header[1] == "set-cookie" then reply:add_header(table.unpack(header)) end
  end
  if redirected then
    reply:add_header("location", (sign_in:gsub("%$([%w_]+)", vars)))
  else
    reply:set_body(body(socket, chunked, ANSWER_MAX - size))
  end
  socket:close()
  txn:done(reply)
end, 6)

core.register_action("login_cookies", {"http-res"}, function(txn)
  for cookie in txn:get_var("txn.login_cookies"):gmatch("[^\n]+") do
    txn.http:res_add_header("set-cookie", cookie)
  end
  txn:unset_var("txn.login_cookies")
end)
"""
