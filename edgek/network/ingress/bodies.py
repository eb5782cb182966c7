"""Enforces a route's limit on the size of request bodies. Pure.

A body with a length is refused before the backend gets anything. One without is counted by a Lua
filter as it passes, and the request is aborted before the byte that exceeds the limit is sent.
The client then gets 413 or a reset.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.network.ingress.text import Put, answer
from edgek.network.routes.model import BodyLimit, Route


def rules(limit: BodyLimit) -> Iterator[str]:
    size = min(limit.size, 2**62)
    yield f"{answer(413, 'the body is too large')} if {{ req.body_size gt {size} }}"
    yield f"filter lua.body_limit {size}"
    yield "http-after-response set-status 413 if { var(txn.too_large) -m found }"
    text = "%[var(txn.too_large,0),iif(the body is too large,the request is not valid)]"
    yield f'http-error status 400 content-type text/plain lf-string "{text}"'


def sections(routes: Iterable[Route], put: Put) -> list[str]:
    used = any(isinstance(step, BodyLimit) for route in routes for step in route.filters)
    return [f"global\n  lua-load-per-thread {put('lua', _SCRIPT)}\n"] if used else []


_SCRIPT = r"""
local Limit = {id = "body limit", flags = filter.FLT_CFG_FL_HTX}
Limit.__index = Limit

function Limit:new() return setmetatable({left = self.size}, Limit) end

function Limit:http_headers(txn, message)
  if not message:is_resp() and txn.f:req_hdr_cnt("content-length") == 0 then
    filter.register_data_filter(self, message.channel)
  end
end

function Limit:http_payload(txn, message)
  local size = message:input()  -- It includes trailers and the mark for the end.
  self.left = self.left - (size > self.left and #(message:body() or "") or size)
  if self.left < 0 then
    txn:set_var("txn.too_large", true)
    error("the body is too large")  -- HAProxy ignores filter.ERROR here.
  end
end

-- What follows the body is a WebSocket's.
function Limit:http_end(txn, message) filter.unregister_data_filter(self, message.channel) end

core.register_filter("body_limit", Limit, function(limit, words)
  limit.size = tonumber(words[#words])
  return limit
end)
"""
