"""The raw HTTP client against bytes a server may send; what it says when there is none."""

import json
import os
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from unittest.mock import Mock

import pytest

from edgek.cli import root
from edgek.client import caller
from edgek.client.failure import Failure
from edgek.client.http import OLDER_AGENT_HINT, Client
from edgek.errors import NotFound, UnknownRoute
from edgek.server import statuses
from tests.support.polling import until


@pytest.fixture
def answering(tmp_path):
    """Starts a server that sends `pieces`, one after each request or at once."""
    path = tmp_path / "s"
    threads = []

    def start(*pieces, each_asked=False):
        listener = socket.socket(socket.AF_UNIX)
        listener.bind(os.fspath(path))
        listener.listen()

        def serve():
            with listener, listener.accept()[0] as stream:
                for number, piece in enumerate(pieces):
                    if each_asked or not number:
                        stream.recv(65536)
                    stream.sendall(piece)

        threads.append(threading.Thread(target=serve))
        threads[-1].start()
        return Client(os.fspath(path))

    yield start
    for thread in threads:
        thread.join(5)


OK = b"HTTP/1.1 200 OK\r\n"


def test_a_body_by_length_cut_anywhere(answering):
    client = answering(OK[:7], OK[7:] + b"content-length: 5\r\n\r", b"\nhe", b"llo")
    assert client.request("GET", "/").body() == b"hello"
    client.close()


@pytest.mark.parametrize(
    ("error", "hint"),
    [(UnknownRoute(), OLDER_AGENT_HINT), (UnknownRoute(hint="own"), "own"), (NotFound("none"), "")],
)
def test_only_an_unknown_route_without_a_hint_suggests_an_upgrade(answering, error, hint):
    body = json.dumps(statuses.of_error(error)).encode()
    head = b"HTTP/1.1 404 Not Found\r\ncontent-length: %d\r\n\r\n" % len(body)
    with closing(answering(head + body)) as client, pytest.raises(Failure) as caught:
        client.get("/")
    assert (caught.value.reason, caught.value.hint) == ("NotFound", hint)


def test_a_chunked_body_and_its_lines(answering):
    client = answering(
        OK + b"Transfer-Encoding: chunked\r\n\r\n4\r\na\nb", b"b\r\n3\r\n\nc\n\r\n0\r\n\r\n"
    )
    assert list(client.stream("/").lines()) == [b"a", b"bb", b"c"]
    client.close()


@pytest.mark.parametrize(
    "first",
    [
        b"content-length: 5\r\n\r\nstore",
        b"Transfer-Encoding: chunked\r\n\r\n5\r\nstore\r\n0\r\n\r\n",
    ],
)
def test_what_nobody_read_is_not_taken_for_the_next_answer(answering, first):
    client = answering(OK + first, OK + b"content-length: 2\r\n\r\n{}", each_asked=True)
    client.request("PATCH", "/a", b"{}")
    assert client.get("/b") == {}
    client.close()


def test_a_stream_that_was_left_is_not_waited_for(answering):
    client = answering(OK + b"Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n")
    assert next(client.stream("/watch").chunks()) == b"a"
    with pytest.raises(Failure, match=r"no agent answers|closed"):
        client.get("/b")  # on a connection of its own; this server takes one
    client.close()


@pytest.mark.parametrize("error", [KeyboardInterrupt, TimeoutError])
@pytest.mark.parametrize(
    "first",
    [
        OK + b"content-length: 5\r\n\r\nfirst",
        OK + b"Transfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n0\r\n\r\n",
    ],
)
def test_an_interrupted_answer_is_not_taken_for_the_next(monkeypatch, first, error):
    second = OK + b"content-length: 6\r\n\r\nsecond"
    for cut in range(len(first)):
        reads = [each for each in (first[:cut], error, first[cut:], second) if each]
        sockets = [Mock(recv=Mock(side_effect=each)) for each in (reads, [second])]
        client = Client("socket")
        monkeypatch.setattr(client, "_connect", Mock(side_effect=sockets))
        monkeypatch.setattr(client, "_await_answer", Mock())
        with pytest.raises((KeyboardInterrupt, Failure)):
            client.request("GET", "/first").body()
        assert client.request("GET", "/second").body() == b"second"


def test_a_100_before_the_answer_is_passed_over(answering):
    client = answering(b"HTTP/1.1 100 Continue\r\n\r\n", OK + b"content-length: 0\r\n\r\n")
    assert client.request("GET", "/").body() == b""
    client.close()


def test_a_warning_goes_to_stderr(answering, capsys, monkeypatch):
    monkeypatch.setattr(caller, "current", root._CommandLine())
    head = b'warning: 299 - "no events from n2 (it is away)"\r\ncontent-length: 2\r\n\r\n'
    client = answering(OK + head + b"ok")
    assert client.request("GET", "/").body() == b"ok"
    assert capsys.readouterr() == ("", "Warning: no events from n2 (it is away)\n")
    client.close()


def test_a_status_becomes_a_failure_with_its_hint(answering):
    body = b'{"kind":"Status","message":"no such pod (hint: look)","reason":"NotFound"}'
    head = b"HTTP/1.1 404 Not Found\r\ncontent-length: %d\r\n\r\n" % len(body)
    client = answering(head + body)
    with pytest.raises(Failure) as caught:
        client.request("GET", "/")
    assert (caught.value.message, caught.value.hint) == ("no such pod", "look")
    assert caught.value.reason == "NotFound"
    client.close()


def test_an_error_that_is_no_status_is_shown(answering):
    client = answering(b"HTTP/1.1 500 X\r\ncontent-length: 3\r\n\r\nbad")
    with pytest.raises(Failure, match="answered 500: bad"):
        client.request("GET", "/")
    client.close()


def test_a_change_that_gets_no_answer_is_not_sent_again(answering):
    client = answering(OK + b"content-length: 0\r\n\r\n", b"", each_asked=True)
    client.request("GET", "/")
    client._connect = Mock(side_effect=AssertionError("it connects again"))
    with pytest.raises(Failure, match="closed the connection"):
        client.request("POST", "/", b"{}")


def test_a_connection_is_not_trusted_after_a_pause(monkeypatch):
    """A router may have forgotten it, of which neither end is told."""
    monkeypatch.setattr("edgek.client.http.REUSE_S", 0)
    sockets = [Mock(recv=Mock(return_value=OK + b"\r\n")) for _ in range(2)]
    client = Client("socket")
    monkeypatch.setattr(client, "_connect", Mock(side_effect=sockets))
    monkeypatch.setattr(client, "_await_answer", Mock())
    for _ in sockets:
        client.request("POST", "/", b"{}")
    assert [each.sendall.call_count for each in sockets] == [1, 1]


def test_an_answer_that_is_cut_says_so(answering):
    client = answering(OK + b"content-length: 50\r\n\r\nhalf")
    with pytest.raises(Failure, match="closed the connection"):
        client.request("GET", "/").body()


def test_something_that_is_no_http_is_named(answering):
    client = answering(b"x" * 70_000)
    with pytest.raises(Failure, match="does not speak HTTP"):
        client.request("GET", "/")
    client.close()


def test_no_agent_and_no_permission_say_what_to_do(tmp_path, monkeypatch):
    with pytest.raises(Failure, match="systemctl start edgek"):
        Client(os.fspath(tmp_path / "none")).request("GET", "/")

    class Closed(socket.socket):
        def connect(self, _):
            raise PermissionError(13, "Permission denied")

    monkeypatch.setattr("edgek.client.http.socket.socket", Closed)
    with pytest.raises(Failure, match="group edgek"):
        Client(os.fspath(tmp_path / "none")).request("GET", "/")
    monkeypatch.setenv("KUBECONFIG", "dana.kubeconfig")
    with pytest.raises(Failure, match="set EDGEK_KUBECONFIG"):
        Client(os.fspath(tmp_path / "none")).request("GET", "/")


def test_a_busy_agent_is_waited_for(tmp_path):
    path = os.fspath(tmp_path / "s")
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as first:
        listener.bind(path)
        listener.listen(0)
        first.connect(path)  # the kernel holds no second one
        asking = threading.Event()

        def serve():
            asking.wait(5)
            listener.accept()[0].close()
            with listener.accept()[0] as stream:
                stream.recv(65536)
                stream.sendall(OK + b"content-length: 2\r\n\r\nhi")

        server = threading.Thread(target=serve)
        server.start()
        client = Client(path)
        threading.Timer(0.05, asking.set).start()
        assert client.request("GET", "/").body() == b"hi"
        client.close()
        server.join(5)


def test_an_agent_that_hangs_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr("edgek.client.http.CONNECT_TIMEOUT_S", 1)
    path = os.fspath(tmp_path / "s")
    with socket.socket(socket.AF_UNIX) as listener, socket.socket(socket.AF_UNIX) as first:
        listener.bind(path)
        listener.listen(0)
        first.connect(path)
        with pytest.raises(Failure, match="not accepted within 1 s"):
            Client(path).request("GET", "/")


@pytest.fixture
def silent(tmp_path, monkeypatch):
    """A socket whose agent accepts nothing by itself, a client of it, and the client's warnings."""
    monkeypatch.setattr("edgek.client.http.SILENCE_S", 0.02)
    monkeypatch.setattr(caller, "current", Mock(wraps=caller.Caller()))
    with socket.socket(socket.AF_UNIX) as listener, ThreadPoolExecutor() as pool:
        listener.bind(os.fspath(tmp_path / "s"))
        listener.listen()
        listener.settimeout(20)
        with closing(Client(os.fspath(tmp_path / "s"))) as client:
            yield listener, client, pool


def answer(stream):
    with stream:
        request = stream.recv(65536)
        stream.sendall(OK + b"content-length: 2\r\n\r\n{}")
    return request


def test_a_silent_agent_is_told_once_and_its_late_answer_is_taken(silent, monkeypatch):
    listener, client, pool = silent
    monkeypatch.setattr("edgek.client.http.CHECK_S", 0.02)
    asked = pool.submit(client.get, "/status")
    until(lambda: caller.current.warn.called, "the warning")
    assert answer(listener.accept()[0]).startswith(b"GET /status ")
    assert asked.result() == {}
    ((text,),) = (call.args for call in caller.current.warn.call_args_list)
    assert "does not answer" in text
    assert "sudo systemctl restart edgek" in text


def test_an_agent_that_works_long_on_a_request_draws_no_warning(silent, monkeypatch):
    listener, client, pool = silent
    monkeypatch.setattr("edgek.client.http.CHECK_S", 20)
    asked = pool.submit(client.get, "/long")
    first = listener.accept()[0]
    for _ in range(2):
        assert answer(listener.accept()[0]).startswith(b"GET /livez ")
    answer(first)
    listener.close()
    assert asked.result() == {}
    assert not caller.current.warn.called


def test_an_agent_that_never_answers_is_given_up_with_the_remedy(silent, monkeypatch):
    _, client, _ = silent
    monkeypatch.setattr("edgek.client.http.CHECK_S", 0.02)
    monkeypatch.setattr("edgek.client.http.ANSWER_TIMEOUT_S", 0.2)
    with pytest.raises(Failure, match="did not answer") as caught:
        client.get("/status")
    assert caught.value.reason == "Timeout"
    assert "sudo systemctl restart edgek" in caught.value.hint


@pytest.mark.parametrize("how", ["request", "upload"])
def test_a_silent_agent_is_told_before_a_large_body_blocks(silent, monkeypatch, how):
    listener, client, pool = silent
    monkeypatch.setattr("edgek.client.http.CHECK_S", 0.02)
    body = bytes(8 << 20)
    if how == "upload":
        sent = pool.submit(client.upload, "/images", iter([body]))
    else:
        sent = pool.submit(client.request, "POST", "/apply", body)
    try:
        until(lambda: caller.current.warn.called, "the warning")
    finally:
        listener.close()
    assert isinstance(sent.exception(), Failure)
