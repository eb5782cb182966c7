"""The proxy routes, with a scripted pod in place of the network."""

import shutil
import ssl

import pytest
import trio
import trio.testing

from edgek.server.streams import proxy
from edgek.server.streams.proxy import ProxyTarget
from tests.shell.server.documents import CORE, SLICES, service, slice_
from tests.shell.server.streams.scripted import Pod, put_pod
from tests.support.server.serverkit import serving

WEB = f"{CORE}/pods/web:8080/proxy"


@pytest.fixture
def pod(monkeypatch):
    made = Pod()
    monkeypatch.setattr(proxy, "connect", made.connect)
    return made


@pytest.fixture
async def world(pod):
    async with serving() as made:
        await put_pod(made, "web", "Running", "10.42.0.2")
        yield made


@pytest.mark.parametrize("method", ["POST", "PUT", "PATCH", "DELETE", "OPTIONS"])
async def test_a_request_arrives_unchanged_but_without_credentials(world, pod, method):
    secret = dict.fromkeys(("authorization", "cookie", "proxy-authorization"), "Bearer secret")
    path, client = "/a//b%2Fc" + "/d" * 20 + "/?flag&x=%20", await world.client()
    answer = await client.ask(method, WEB + path, body=b"data", headers={**secret, "x-own": "1"})
    assert (answer.status, answer.body) == (200, b"ok")
    sent = (await pod.stream.receive_some()).decode()
    assert sent.startswith(f"{method} {path} HTTP/1.1\r\n")
    assert sent.endswith("\r\n\r\ndata")
    assert "x-own: 1" in sent
    assert "secret" not in sent
    assert pod.targets == [ProxyTarget("http", "10.42.0.2", 8080)]


async def test_an_answer_is_streamed_and_cannot_act_on_the_origin_of_the_api(world, pod):
    pod.answer = (
        b"HTTP/1.1 418 x\r\nset-cookie: a=b\r\nservice-worker-allowed: /\r\nx-own: \xe4\r\n"
        b"access-control-allow-origin: *\r\n\r\none\n"
    )
    client = await world.client()
    answer = await client.begin("GET", f"{WEB}/")
    assert answer.status == 418
    assert set(answer.headers) == {"date", "x-own", "transfer-encoding", "content-security-policy"}
    assert answer.headers["content-security-policy"] == "sandbox allow-scripts allow-downloads"
    assert (await client.line_bytes()).strip() == b"one"
    await pod.stream.send_all(b"two\n")
    assert (await client.line_bytes()).strip() == b"two"
    sandboxed = await (await world.client()).ask("GET", f"{CORE}/pods", headers={"origin": "null"})
    assert sandboxed.status == 403


@pytest.mark.parametrize(
    ("location", "expected"),
    [("/login?a=1", "/login?a=1"), ("next", "/dir/next"), ("http://10.42.0.2:8080", "/"),
     ("../../../../api/v1", "/api/v1"), ("/%2e%2e/x", None), ("/..\\x", None),
     ("http://other.example/", None), ("//other.example/", None), ("http://[", None)],
)  # fmt: skip
async def test_a_redirect_stays_below_the_proxy_route(world, pod, location, expected):
    pod.answer = f"HTTP/1.1 307 x\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n".encode()
    answer = await (await world.client()).ask("GET", f"{WEB}/dir/page")
    wanted = (307, WEB + expected) if expected else (502, None)
    assert (answer.status, answer.headers.get("location")) == wanted


async def test_a_service_leads_to_a_ready_endpoint_only(world, pod):
    client = await world.client()
    await client.ask("POST", f"{CORE}/services", service("web"))
    assert (await client.ask("GET", f"{CORE}/services/web/proxy/")).status == 503
    await client.ask(
        "POST", SLICES, slice_("a", ("10.42.0.3", {"ready": False}), ("10.42.0.4", {}))
    )
    await trio.testing.wait_all_tasks_blocked()
    for name in ("web", "web:80", "http:web:") * 4:
        assert (await client.ask("GET", f"{CORE}/services/{name}/proxy/")).body == b"ok"
    assert set(pod.targets) == {ProxyTarget("http", "10.42.0.4", 8080)}
    assert (
        "it has web:80" in (await client.ask("GET", f"{CORE}/services/web:81/proxy/")).body.decode()
    )


async def test_nothing_else_is_reached(world, pod):
    await put_pod(world, "local", "Running", "127.0.0.9")
    await put_pod(world, "ended", "Succeeded", "10.42.0.9")
    client = await world.client()
    refusals = {"local": 403, "ended": 400, "none": 404, "web:65536": 404, "ftp:web:21": 400}
    for name, status in refusals.items():
        assert (await client.ask("GET", f"{CORE}/pods/{name}/proxy/")).status == status
    assert (await client.ask("GET", f"{WEB}?a")).headers["location"] == f"{WEB}/?a"
    assert pod.targets == []


@pytest.mark.parametrize("answer", [b"", b"SSH-2.0\r\n\r\n"])
async def test_a_pod_that_is_silent_or_speaks_no_http_is_a_bad_gateway(
    world, pod, answer, monkeypatch
):
    monkeypatch.setattr(proxy, "SILENCE_TIMEOUT_S", 0.05)
    pod.answer = answer
    assert (await (await world.client()).ask("GET", f"{WEB}/")).status == 502


@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs openssl")
async def test_https_takes_any_certificate_and_a_closed_port_is_a_bad_gateway(tmp_path, nursery):
    pem = tmp_path / "pod.pem"
    await trio.run_process(
        ["openssl", "req", "-x509", "-newkey=ed25519", "-nodes", "-subj=/CN=pod",
         "-keyout", pem, "-out", pem], capture_stderr=True,
    )  # fmt: skip
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pem)
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    target = ProxyTarget("https", *listener.socket.getsockname())
    async with listener:
        stream = await proxy.connect(target)
        served = trio.SSLStream(await listener.accept(), context, server_side=True)
    nursery.start_soon(served.send_all, b"hello")
    assert await stream.receive_some() == b"hello"
    for end in (stream, served):
        await end.transport_stream.aclose()
    with pytest.raises(proxy.BadGateway, match="refused"):
        await proxy.connect(target)
