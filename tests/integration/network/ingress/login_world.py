"""Runs in namespaces of its own: an application, login servers, a name server, HAProxy, a client.

The login servers follow Authelia's "Proxy Authorization", Authentik's "Forward auth" and
oauth2-proxy's "Integration" pages.
"""

import http.client
import http.server
import json
import socket
import socketserver
import ssl
import subprocess
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

import dns.message
import dns.rrset


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        self.seen = json.dumps({"path": self.path, "headers": self.headers.items(), "body": body})
        self.known = "session=good" in self.headers.get("Cookie", "")
        name = self.path.partition("?")[0].rpartition("/")[2].replace("-", "_")
        with suppress(OSError):
            getattr(self, f"at_{name}", lambda: self.answer(200, body=self.seen))()

    do_POST = do_GET

    def answer(self, status, *headers, body=""):
        self.send_response(status)
        for header in (*headers, ("Content-Length", len(body))):
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body.encode())

    def forwarded(self):
        proto, host, uri = (self.headers[f"X-Forwarded-{n}"] for n in ("Proto", "Host", "Uri"))
        return f"{proto}://{host}{uri}"

    def at_forward_auth(self):
        if self.known:
            return self.answer(200, ("Remote-User", "ada"), ("X-Private", "1"))
        query = f"rd={quote(self.forwarded(), '')}&rm={self.headers['X-Forwarded-Method']}"
        return self.answer(302, ("Location", f"https://auth.test/?{query}"), body="Found")

    def at_traefik(self):
        if self.known:
            return self.answer(200, ("X-authentik-username", "ada"))
        cookies = (("Set-Cookie", "state=1"), ("Set-Cookie", f"back={self.forwarded()}"))
        return self.answer(302, ("Location", "https://sso.test/authorize"), *cookies)

    def at_auth(self):
        if self.known:
            cookies = (("Set-Cookie", "part0=a"), ("Set-Cookie", "part1=b"))
            return self.answer(202, ("Authorization", "Bearer new"), *cookies)
        return self.answer(401, ("Set-Cookie", "session="), body="Unauthorized")

    def at_start(self):
        headers = (("Location", "https://sso.test/"), ("Set-Cookie", "csrf=1"))
        self.answer(302, *headers, body=self.seen)

    def at_echo(self):
        self.answer(403, body=self.seen)

    def at_chunks(self):
        self.wfile.write(b"HTTP/1.1 403 No\r\nTransfer-Encoding: chunked\r\n\r\n")
        self.wfile.write(b"3\r\nno \r\nb\r\nentry\r\nhere\r\n0\r\n\r\n")

    def at_endless(self):
        self.wfile.write(b"HTTP/1.1 403 No\r\n\r\n")
        while True:
            self.wfile.write(b"x" * 4096)

    def at_hang(self):
        threading.Event().wait()

    def at_drip(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nX: ")
        while True:
            self.wfile.write(b"x")
            time.sleep(1)

    def at_garbage(self):
        self.wfile.write(b"200 OK\r\n\r\n")
        self.close_connection = True

    def log_message(self, *_):
        pass


class Names(socketserver.BaseRequestHandler):
    def handle(self):
        data, sock = self.request
        answer = dns.message.make_response(dns.message.from_wire(data))
        if (name := str(answer.question[0].name)).endswith(".example.test."):
            answer.answer.append(dns.rrset.from_text(name, 60, "IN", "A", "127.0.0.2"))
        sock.sendto(answer.to_wire(), self.client_address)


def ask(proxy, host, path="/", headers=(), body=None):
    while proxy.poll() is None:
        connection = http.client.HTTPConnection("127.0.0.1", 5580, timeout=60)
        try:
            connection.putrequest("POST" if body else "GET", path, skip_host=True)
            length = [("Content-Length", len(body))] if body else []
            for header in (("Host", host), *headers, *length):
                connection.putheader(*header)
            connection.endheaders(body and body.encode())
        except ConnectionRefusedError:
            time.sleep(0.05)
            continue
        answer = connection.getresponse()
        named = [(name.lower(), value) for name, value in answer.getheaders()]
        return answer.status, named, answer.read().decode()
    sys.exit("HAProxy ended")


def main(folder, requests):
    (folder / "resolv.conf").write_text("nameserver 127.0.0.1\n")
    subprocess.run(["mount", "--bind", folder / "resolv.conf", "/etc/resolv.conf"], check=True)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    socket.getfqdn = str  # HTTPServer would look its own name up.
    plain, secure = (http.server.ThreadingHTTPServer(("", port), Handler) for port in (80, 443))
    if (folder / "server.crt").exists():
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(folder / "server.crt")
        secure.socket = context.wrap_socket(secure.socket, server_side=True)
    for server in (plain, secure, socketserver.UDPServer(("127.0.0.1", 53), Names)):
        threading.Thread(target=server.serve_forever, daemon=True).start()
    argv = ["/usr/sbin/haproxy", "-db", "-f", folder / "haproxy.cfg"]
    with subprocess.Popen(argv, stdout=sys.stderr) as proxy:
        try:
            json.dump([ask(proxy, *request) for request in requests], sys.stdout)
        finally:
            proxy.kill()


if __name__ == "__main__":
    main(Path(sys.argv[1]), json.load(sys.stdin))
