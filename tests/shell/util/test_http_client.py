import logging
import ssl
import subprocess

import pytest
import trio

from edgek.util.net.http_client import Client, HTTPError, fetch, verified_tls
from edgek.util.net.outbound import Proxy
from tests.support.services.sensorkit import FixedAnswer, sends, serve


async def test_a_post_is_sent_once_and_a_redirect_is_only_returned(nursery):
    received = bytearray()

    async def handler(stream):
        async for data in stream:
            received.extend(data)
            if received.endswith(b"{}"):
                await stream.send_all(b"HTTP/1.1 307 X\r\nContent-Length: 5\r\n\r\nmoved")

    port = await serve(nursery, handler)
    answer = await fetch("POST", f"http://127.0.0.1:{port}/hook?a=b", body=b"{}", timeout_s=60)
    assert (answer.status, answer.body) == (307, b"moved")
    assert received.count(b"POST") == 1
    assert received.startswith(b"POST /hook?a=b HTTP/1.1\r\nHost: 127.0.0.1:%d\r\n" % port)
    assert received.endswith(b"Content-Length: 2\r\n\r\n{}")


async def test_a_body_that_is_cut_short_is_no_answer(nursery):
    async def handler(stream):
        await stream.receive_some()
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n12")

    with pytest.raises(HTTPError, match="before the answer was complete"):
        await fetch("GET", f"http://127.0.0.1:{await serve(nursery, handler)}", timeout_s=60)


@pytest.mark.parametrize(
    "url", ["ftp://{}/secret", "http://me:secret@{}", "http://{}secret", "http://{}/a secret"]
)
async def test_a_bad_url_is_refused_without_being_quoted(url, nursery):
    site = FixedAnswer()
    with pytest.raises(HTTPError) as caught:
        await fetch("GET", url.format(f"127.0.0.1:{await serve(nursery, site)}"), timeout_s=60)
    assert "secret" not in str(caught.value)
    assert not site.streams


@pytest.fixture
def certificate(tmp_path):
    path = tmp_path / "server.pem"
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=test -addext"
    argv = [
        *request.split(),
        "subjectAltName=IP:127.0.0.1,IP:2001:db8::1",
        "-keyout",
        path,
        "-out",
        path,
    ]
    subprocess.run(argv, check=True, capture_output=True)
    return path


async def test_tls_checks_the_authority_and_the_name(nursery, certificate):
    context = tls_server(certificate)
    trusting = ssl.create_default_context(cafile=certificate)

    async def handler(stream):
        await FixedAnswer(b"hello")(trio.SSLStream(stream, context, server_side=True))

    async def get(host, handler=handler, tls=None):
        port = await serve(nursery, handler, host)
        return await fetch("GET", f"https://{host}:{port}", timeout_s=60, tls=tls)

    assert (await get("127.0.0.1", tls=trusting)).body == b"hello"
    with pytest.raises(HTTPError, match=r"not trusted: self.signed"):
        await get("127.0.0.1")
    with pytest.raises(HTTPError, match="not trusted: IP address mismatch"):
        await get("127.0.0.2", tls=trusting)
    with pytest.raises(HTTPError, match="TLS failed"):
        await get("127.0.0.1", sends(b"HTTP/1.1 400 Bad Request\r\n\r\n"))


def tls_server(certificate):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    return context


async def through(proxy_port, host, tls=None):
    client = Client(host, 443 if tls else 80, tls, Proxy("127.0.0.1", proxy_port, "me:secret"))
    try:
        return await client.request("GET", "/a?b", timeout_s=60)
    finally:
        await client.aclose()


@pytest.mark.parametrize(("host", "written"), [("far.test", b"far.test"), ("::2", b"[::2]")])
async def test_a_proxy_gets_the_whole_url_of_a_plain_request(nursery, host, written):
    proxy = FixedAnswer(b"hello")
    assert (await through(await serve(nursery, proxy), host)).body == b"hello"
    (request,) = proxy.requests
    assert request.startswith(b"GET http://%b/a?b HTTP/1.1\r\n" % written)
    assert request.count(b"\r\nHost: ") == request.count(b"\r\nHost: %b\r\n" % written) == 1
    assert b"\r\nProxy-Authorization: Basic bWU6c2VjcmV0\r\n" in request


async def test_a_tunnel_keeps_the_proxys_login_from_the_server(nursery, certificate):
    site, asked = FixedAnswer(b"hello"), []

    async def proxy(stream):
        asked.append(await stream.receive_some())
        await stream.send_all(b"HTTP/1.1 200 OK\r\n\r\n")
        await site(trio.SSLStream(stream, tls_server(certificate), server_side=True))

    tls = verified_tls(certificate.read_text())
    assert (await through(await serve(nursery, proxy), "2001:db8::1", tls)).body == b"hello"
    assert asked[0].startswith(b"CONNECT [2001:db8::1]:443 HTTP/1.1\r\n")
    assert b"\r\nHost: [2001:db8::1]:443\r\n" in asked[0]
    assert b"\r\nProxy-Authorization: " in asked[0]
    assert site.requests[0].startswith(b"GET /a?b HTTP/1.1\r\n")
    assert b"Proxy-Authorization" not in site.requests[0]


@pytest.mark.parametrize(
    ("status", "is_secure", "remedy"),
    [(407, False, "password"), (407, True, "password"), (403, True, "no_proxy")],
)
async def test_a_proxys_refusal_has_its_remedy(nursery, status, is_secure, remedy):
    port = await serve(nursery, FixedAnswer(b"", status))
    with pytest.raises(HTTPError, match=f"the proxy answered with HTTP status {status}.*{remedy}"):
        await through(port, "far.test", verified_tls() if is_secure else None)


async def test_a_proxy_that_does_not_listen_is_named():
    with trio.socket.socket() as unused:
        await unused.bind(("127.0.0.1", 0))
        with pytest.raises(HTTPError, match="the proxy is unreachable: connection refused"):
            await through(unused.getsockname()[1], "far.test")


async def test_neither_an_error_nor_the_log_quotes_the_answer(nursery, caplog):
    caplog.set_level(logging.DEBUG)
    port = await serve(nursery, sends(b"HTTP/1.1 200 OK\r\nsecret\r\n\r\n"))
    with pytest.raises(HTTPError, match=r"^the answer is not valid HTTP$"):
        await fetch("GET", f"http://127.0.0.1:{port}/secret", timeout_s=60)
    assert "secret" not in caplog.text


async def test_a_cancelled_handshake_closes_its_socket(nursery):
    closed = trio.Event()

    async def silent(stream):
        async for _hello in stream:
            request.cancel()
        closed.set()

    client = Client("127.0.0.1", await serve(nursery, silent), verified_tls())
    with trio.CancelScope() as request:
        await client.request("GET", "/", timeout_s=60)
    with trio.fail_after(60):
        await closed.wait()


async def test_a_request_leaves_the_context_fit_for_mail(nursery, certificate):
    context, offered = tls_server(certificate), []
    context.set_alpn_protocols(["http/1.1"])

    async def handler(stream):
        secure = trio.SSLStream(stream, context, server_side=True)
        await secure.do_handshake()
        offered.append(secure.selected_alpn_protocol())
        await FixedAnswer()(secure)

    url = f"https://127.0.0.1:{await serve(nursery, handler)}"
    await fetch("GET", url, timeout_s=60, tls=verified_tls(certificate.read_text()))
    assert offered == [None]


async def test_a_get_is_repeated_if_its_kept_connection_ends(nursery):
    async def answers_once(stream):
        await stream.receive_some()
        await stream.send_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        await stream.receive_some()

    client = Client("127.0.0.1", await serve(nursery, answers_once))
    for _ in range(2):
        assert (await client.request("GET", "/", timeout_s=60)).status == 200
    with pytest.raises(HTTPError, match="closed before"):
        await client.request("POST", "/", timeout_s=60)
