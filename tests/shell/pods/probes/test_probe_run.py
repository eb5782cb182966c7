"""probe_run against real local listeners and a zygote that is a script."""

import shutil
import ssl
from contextlib import asynccontextmanager
from random import Random

import pytest
import trio

from edgek.api.container import (
    Container,
    ContainerPort,
    EnvVar,
    ExecAction,
    HTTPGetAction,
    HTTPHeader,
    Probe,
    TCPSocketAction,
)
from edgek.api.meta import ObjectMeta
from edgek.api.pod import ContainerState, ContainerStateRunning, ContainerStatus, Pod, PodStatus
from edgek.errors import NotFound, Unavailable
from edgek.host.runtime.exec.nsexec import Completed
from edgek.host.runtime.model import ProbeFacts
from edgek.pods.probes.runner import Prober, probe_http, probe_tcp
from edgek.pods.probes.schedule import ProbeResult
from edgek.util.gates import Gates

C = Container(name="web")
HOST = "127.0.0.1"


@asynccontextmanager
async def served(handler, tls=None):
    """The port of a listener that gives each connection to `handler(request, stream)`."""

    async def one(stream):
        if tls is not None:
            stream = trio.SSLStream(stream, tls, server_side=True, https_compatible=True)
        try:
            request = b""
            while b"\r\n\r\n" not in request:
                data = await stream.receive_some(65536)
                if not data:
                    return
                request += data
            await handler(request, stream)
        except trio.BrokenResourceError, trio.ClosedResourceError:
            pass
        finally:
            await trio.aclose_forcefully(stream)

    async with trio.open_nursery() as nursery:
        listeners = await nursery.start(
            trio.serve_tcp,
            one,
            0,
        )
        yield listeners[0].socket.getsockname()[1]
        nursery.cancel_scope.cancel()


def answer(text):
    async def handler(request, stream):
        await stream.send_all(text.encode())

    return handler


def http(port, path="/", **more):
    return probe_http(HTTPGetAction(port=port, path=path, **more), C, HOST, 5.0)


@pytest.mark.parametrize(
    ("status", "result"),
    [
        (200, "success"),
        (204, "success"),
        (399, "success"),
        (400, "rejected"),
        (404, "rejected"),
        (429, "failure"),
        (503, "failure"),
    ],
)
async def test_status_decides(status, result):
    async with served(answer(f"HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n")) as port:
        got, words = await http(port)
    assert got.value == result
    assert words == ("" if result == "success" else f"HTTP probe failed with statuscode: {status}")


async def test_the_request_is_plain_and_headers_can_be_replaced():
    seen = []

    async def handler(request, stream):
        seen.append(request.decode())
        await stream.send_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")

    async with served(handler) as port:
        await http(port, "healthz?deep=1", http_headers=(
            HTTPHeader(name="Host", value="example.org"), HTTPHeader(name="X-A", value="b"),
        ))  # fmt: skip
    head = seen[0].split("\r\n")
    assert head[0] == "GET /healthz?deep=1 HTTP/1.1"
    assert "Host: example.org" in head
    assert "X-A: b" in head
    assert sum(line.lower().startswith("host:") for line in head) == 1


async def test_a_named_port():
    c = Container(name="web", ports=(ContainerPort(name="http", container_port=1),))
    assert (await probe_http(HTTPGetAction(port="nope"), c, HOST, 1.0))[0] is ProbeResult.UNKNOWN
    assert (await probe_tcp(TCPSocketAction(port="nope"), c, HOST, 1.0))[0] is ProbeResult.UNKNOWN
    async with served(answer("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")) as port:
        c = Container(name="web", ports=(ContainerPort(name="http", container_port=port),))
        assert (await probe_http(HTTPGetAction(port="http"), c, HOST, 5.0))[
            0
        ] is ProbeResult.SUCCESS


async def test_redirects_are_followed_on_the_same_host_and_no_further():
    def to(location):
        return f"HTTP/1.1 302 F\r\nlocation: {location}\r\ncontent-length: 0\r\n\r\n"

    async def handler(request, stream):
        path = request.split()[1].decode()
        text = {
            "/a": to("/b"),
            "/b": "HTTP/1.1 500 X\r\ncontent-length: 0\r\n\r\n",
            "/away": to("http://198.51.100.1:9/never"),
            "/loop": to("/loop"),
        }[path]
        await stream.send_all(text.encode())

    async with served(handler) as port:
        assert (await http(port, "/a"))[0] is ProbeResult.FAILURE
        assert (await http(port, "/away"))[0] is ProbeResult.SUCCESS
        got, words = await http(port, "/loop")
        assert got is ProbeResult.FAILURE
        assert "stopped after 10 redirects" in words


async def test_an_endless_body_is_cut():
    async def handler(request, stream):
        await stream.send_all(b"HTTP/1.1 200 OK\r\n\r\n")
        while True:
            await stream.send_all(b"x" * 65536)

    async with served(handler) as port:
        assert await http(port) == (ProbeResult.SUCCESS, "")


async def test_a_body_cut_short_is_no_failure():
    async with served(answer("HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nabc")) as port:
        assert await http(port) == (ProbeResult.SUCCESS, "")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("garbage\r\n\r\n", "illegal status line"),
        ("", "closed"),
        ("HTTP/1.1 200 OK\r\n" + "x: " + "y" * 100_000, "too long"),
    ],
)
async def test_what_is_no_http_is_a_failure(text, words):
    async with served(answer(text)) as port:
        got, said = await http(port)
    assert got is ProbeResult.FAILURE
    assert words in said or "Receive buffer" in said


async def test_a_refused_connection_says_so():
    async with served(answer("")) as port:
        pass
    got, words = await http(port)
    assert got is ProbeResult.FAILURE
    assert words == f'Get "http://{HOST}:{port}/": connection refused'
    assert await probe_tcp(TCPSocketAction(port=port), C, HOST, 5.0) == (
        ProbeResult.FAILURE, f"connect to {HOST}:{port}: connection refused",
    )  # fmt: skip


async def test_a_hanging_server_is_a_failure_in_time():
    async def handler(request, stream):
        await trio.sleep_forever()

    async with served(handler) as port:
        got, words = await probe_http(HTTPGetAction(port=port), C, HOST, 0.05)
    assert got is ProbeResult.FAILURE
    assert "no answer within 0.05s" in words


async def test_a_bad_header_is_a_failure_not_a_crash():
    async with served(answer("")) as port:
        got, _ = await http(port, http_headers=(HTTPHeader(name="A", value="b\r\nC: d"),))
        assert got is ProbeResult.FAILURE
        got, _ = await http(port, http_headers=(HTTPHeader(name="ü", value="b"),))
        assert got is ProbeResult.FAILURE


async def test_tcp_needs_no_more_than_a_listener():
    async with served(answer("")) as port:
        assert await probe_tcp(TCPSocketAction(port=port), C, HOST, 5.0) == (
            ProbeResult.SUCCESS,
            "",
        )


@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs openssl to make a certificate")
async def test_https_does_not_ask_who_it_is(tmp_path):
    key, cert = tmp_path / "k", tmp_path / "c"
    await trio.run_process(
        ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1",
         "-nodes", "-keyout", key, "-out", cert, "-subj", "/CN=nobody", "-days", "1"],
        capture_stderr=True,
    )  # fmt: skip
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(cert, key)
    async with served(answer("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"), context) as port:
        assert await http(port, scheme="HTTPS") == (ProbeResult.SUCCESS, "")


# --- exec and the drive --------------------------------------------------------------------


class FakeZygote:
    def __init__(self, *outcomes):
        self.outcomes = list(outcomes)
        self.gates = Gates()
        self.calls = []

    async def run(self, target, argv, *, timeout_s, overrides):
        self.expands = overrides.expands
        self.calls.append((target, tuple(argv), timeout_s))
        await trio.lowlevel.checkpoint()
        outcome = self.outcomes[0] if len(self.outcomes) == 1 else self.outcomes.pop(0)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome


EXEC = Probe(exec=ExecAction(command=("check", "me")), timeout_seconds=3)


@pytest.mark.parametrize(
    ("outcome", "expected"),
    [
        (Completed(0, b"fine\n"), (ProbeResult.SUCCESS, "fine")),
        (Completed(1, b"bad\xff\n"), (ProbeResult.FAILURE, "bad\ufffd")),
        (Completed(7, b""), (ProbeResult.FAILURE, "command ended with exit code 7")),
        (Completed(-9, b"x", True), (ProbeResult.FAILURE, "command timed out after 3s: x")),
        (NotFound("gone"), (ProbeResult.UNKNOWN, "gone")),
        (Unavailable("dead"), (ProbeResult.UNKNOWN, "dead")),
    ],
)
async def test_exec(outcome, expected):
    zygote = FakeZygote(outcome)
    prober = Prober(zygote)
    assert await prober.probe(EXEC, C, 5, HOST, 3.0) == expected
    assert zygote.calls == [(5, ("check", "me"), 3.0)]


async def test_the_command_of_an_exec_probe_is_expanded():
    zygote = FakeZygote(Completed(0, b""))
    probe = Probe(exec=ExecAction(command=("test", "$(PORT)", "$(NONE)")))
    container = Container(name="web", env=(EnvVar(name="PORT", value="80"),))
    await Prober(zygote).probe(probe, container, 5, HOST, 1.0)
    assert zygote.calls[0][1] == ("test", "80", "$(NONE)")


@pytest.mark.parametrize(("named", "word"), [("web", "$(WORD)"), ("other", "")])
async def test_a_probe_gets_a_secret_variable_only_if_the_pod_asks(autojump_clock, named, word):
    zygote = FakeZygote(Completed(0, b""))
    probe = Probe(exec=ExecAction(command=("$(WORD)",)), period_seconds=1, success_threshold=1)
    container = Container(name="web", env=(EnvVar(name="WORD"),), readiness_probe=probe)
    pod = Pod(metadata=ObjectMeta(annotations={"edgek.dev/probe-variables": named}))
    await drive(container, zygote, pod, until=lambda facts: facts.ready)
    assert (zygote.calls[0][1], zygote.expands) == ((word,), bool(word))


async def test_a_probe_that_a_freeze_interrupts_is_repeated_afterwards(autojump_clock):
    zygote, outcomes = FakeZygote(Completed(1, b"frozen"), Completed(0, b"")), []
    run = zygote.run

    async def slowly(*args, **options):
        outcome = await run(*args, **options)
        await trio.sleep(1)
        return outcome

    async def probe():
        outcomes.append(await Prober(zygote).probe(EXEC, C, 5, HOST, 3.0))

    zygote.run = slowly
    async with trio.open_nursery() as nursery:
        nursery.start_soon(probe)
        await trio.sleep(0.5)
        async with zygote.gates.closed([5]):
            await trio.sleep(60)
            assert (len(zygote.calls), outcomes) == (1, [])
    assert outcomes == [(ProbeResult.SUCCESS, "")]


class Heard:
    def __init__(self):
        self.facts = []
        self.events = []
        self.changed = trio.Event()

    def report(self, facts):
        self.facts.append(facts)
        self.changed.set()
        self.changed = trio.Event()

    def tell(self, *event):
        self.events.append(event)


async def drive(container, zygote, pod=None, *, until, id="0000"):
    prober = Prober(zygote, rng=Random(1), identify=lambda pid: id)
    pod, heard = pod or Pod(), Heard()
    known = prober.known(pod, container, 5)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(prober.run, pod, container, 5, lambda: HOST, heard.report, heard.tell)
        while not heard.facts or not until(heard.facts[-1]):
            await heard.changed.wait()
        nursery.cancel_scope.cancel()
    assert heard.facts[0] == known
    return heard


async def test_a_container_becomes_ready(autojump_clock):
    c = Container(name="web", readiness_probe=EXEC)
    zygote = FakeZygote(Completed(1, b""), Completed(1, b""), Completed(0, b""))
    heard = await drive(c, zygote, until=lambda f: f.ready)
    assert heard.facts == [ProbeFacts(ready=False), ProbeFacts()]
    assert heard.events == [
        ("Warning", "Unhealthy",
         "web: Readiness probe failed: command ended with exit code 1"),
    ]  # fmt: skip
    assert trio.current_time() < 1.0


async def test_the_initial_delay_counts_from_the_containers_start(autojump_clock, monkeypatch):
    monkeypatch.setattr("edgek.pods.probes.runner.process_age_s", lambda pid: 8.0)
    late = Probe(exec=EXEC.exec, initial_delay_seconds=10)
    container, heard = Container(name="web", readiness_probe=late), Heard()
    prober, start = Prober(FakeZygote(Completed(0, b""))), trio.current_time()
    with trio.move_on_after(9):
        await prober.run(Pod(), container, 5, lambda: HOST, heard.report, heard.tell, 60, start)
    assert heard.facts == [ProbeFacts(ready=False)]


async def test_a_command_that_does_not_exist_is_rejected(autojump_clock):
    c = Container(name="web", readiness_probe=EXEC)
    zygote = FakeZygote(Completed(127, b"curl: not found"))
    heard = await drive(c, zygote, until=lambda f: f.rejected or trio.current_time() > 200)
    failing = "readiness probe fails with 'curl: not found'"
    assert heard.facts[1:] == [
        ProbeFacts(ready=False, failing=failing),
        ProbeFacts(ready=False, failing=failing, rejected=True),
    ]


async def test_a_container_is_given_up(autojump_clock):
    c = Container(name="web", liveness_probe=EXEC)
    zygote = FakeZygote(Completed(1, b"broken"))
    heard = await drive(c, zygote, until=lambda f: f.failed)
    assert heard.facts[-1].failed == "its liveness probe failed: broken"
    assert len(zygote.calls) == 3


async def test_an_adopted_container_does_not_lose_its_readiness(autojump_clock):
    c = Container(name="web", readiness_probe=EXEC, startup_probe=EXEC)
    status = ContainerStatus(
        name="web", ready=True, started=True, container_id="podman://abcd",
        state=ContainerState(running=ContainerStateRunning()),
    )  # fmt: skip
    pod = Pod(status=PodStatus(container_statuses=(status,)))
    zygote = FakeZygote(Completed(0, b""))
    heard = await drive(c, zygote, pod, until=lambda f: True, id="abcd")
    assert heard.facts == [ProbeFacts()]
    fresh = await drive(c, zygote, pod, until=lambda f: True, id="ef01")
    assert fresh.facts[0] == ProbeFacts(started=False, ready=False)


async def test_a_probe_that_breaks_costs_its_container_only(autojump_clock, monkeypatch):
    async def breaks(*_: object, expands: bool) -> None:
        raise LookupError("nobody thought of this")

    monkeypatch.setattr(Prober, "probe", breaks)
    c = Container(name="web", liveness_probe=EXEC)
    heard = await drive(c, FakeZygote(), until=lambda f: f.failed)
    assert "nobody thought of this" in heard.events[0][2]
