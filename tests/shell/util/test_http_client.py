import ssl
import subprocess

import pytest
import trio

from edgek.util.http_client import HTTPError, fetch
from tests.support.services.sensorkit import FixedAnswer, sends, serve


async def test_a_post_is_sent_once_and_a_redirect_is_only_returned(nursery):
    site = FixedAnswer(b"moved", 307)
    port = await serve(nursery, site)
    answer = await fetch("POST", f"http://127.0.0.1:{port}/hook?a=b", body=b"{}", timeout_s=60)
    assert (answer.status, answer.body) == (307, b"moved")
    (request,) = site.requests
    assert request.startswith(b"POST /hook?a=b HTTP/1.1\r\nHost: 127.0.0.1:%d\r\n" % port)
    assert request.endswith(b"Content-Length: 2\r\n\r\n{}")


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
    argv = [*request.split(), "subjectAltName=IP:127.0.0.1", "-keyout", path, "-out", path]
    subprocess.run(argv, check=True, capture_output=True)
    return path


async def test_tls_checks_the_authority_and_the_name(nursery, certificate):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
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
