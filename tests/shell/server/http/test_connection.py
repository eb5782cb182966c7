"""The HTTP edge: framing, limits, time-outs, pipelining, streams, and bytes that are no HTTP."""

import json
import re
import time
from email.utils import parsedate_to_datetime

import h11
import pytest
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.errors import Conflict, NotFound
from edgek.server.http.connection import Connection, ConnectionLimits, Counters
from edgek.server.http.messages import Reply, Stream
from tests.conftest import examples

LIMITS = ConnectionLimits(
    body_bytes_max=1000,
    header_bytes_max=2000,
    bodies_bytes_max=1500,
    idle_timeout_s=60,
    header_timeout_s=10,
    body_timeout_s=20,
    stall_timeout_s=30,
)


async def echo(request):
    return Reply.json({
        "method": request.method, "path": request.path, "query": list(request.query.pairs),
        "body": request.body.decode("latin-1"), "headers": dict(request.headers),
    })  # fmt: skip


class Wire:
    """A connection under test and the client's end of its stream."""

    def __init__(self, nursery, handler=echo, limits=LIMITS):
        self.client, server = trio.testing.memory_stream_pair()
        self.counters = Counters()
        self.connection = Connection(server, handler, limits, self.counters)
        self._http = h11.Connection(h11.CLIENT)
        self.ended = trio.Event()
        nursery.start_soon(self._serve)

    async def _serve(self):
        await self.connection.serve()
        self.ended.set()

    async def everything(self):
        """All bytes until the server closes."""
        out = b""
        while data := await self.client.receive_some():
            out += data
        return out

    async def ask(self, method, target, headers=(), body=b""):
        http = self._http
        if http.our_state is not h11.IDLE:
            http.start_next_cycle()
        fields = [("host", "x"), *headers]
        if body:
            fields.append(("content-length", str(len(body))))
        out = http.send(h11.Request(method=method, target=target, headers=fields))
        out += http.send(h11.Data(data=body)) + http.send(h11.EndOfMessage())
        await self.client.send_all(out)
        return await self.answer()

    async def answer(self):
        got, status = b"", 0
        while True:
            event = self._http.next_event()
            if event is h11.NEED_DATA:
                self._http.receive_data(await self.client.receive_some())
            elif isinstance(event, h11.Response):
                status = event.status_code
            elif isinstance(event, h11.Data):
                got += event.data
            elif isinstance(event, h11.EndOfMessage | h11.ConnectionClosed):
                return status, got


async def test_requests_on_one_connection_are_answered_in_turn(nursery):
    wire = Wire(nursery)
    for number in range(3):
        status, body = await wire.ask("POST", f"/x?n={number}&n=b%20c", body=b"hello")
        said = json.loads(body)
        assert status == 200
        assert said["query"] == [["n", str(number)], ["n", "b c"]]
        assert said["body"] == "hello"
    assert wire.counters.requests == 3
    assert wire.counters.body_bytes == 0


async def test_pipelined_requests_are_all_answered_in_order(nursery):
    wire = Wire(nursery)
    one = b"GET /%d HTTP/1.1\r\nhost: x\r\n\r\n"
    last = b"GET /9 HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n"
    await wire.client.send_all(b"".join(one % n for n in range(5)) + last)
    out = await wire.everything()
    assert [out.index(b'"/%d"' % n) for n in (0, 1, 2, 3, 4, 9)] == sorted(
        out.index(b'"/%d"' % n) for n in (0, 1, 2, 3, 4, 9)
    )
    assert out.count(b"HTTP/1.1 200") == 6


async def test_every_answer_has_a_date_as_http_writes_it(nursery):
    wire = Wire(nursery)
    await wire.client.send_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
    head = (await wire.everything()).decode().lower()
    date = re.search(r"date: (.*)\r", head)[1]
    assert abs(parsedate_to_datetime(date).timestamp() - time.time()) < 60
    assert date.endswith("gmt")


async def test_head_has_the_length_and_no_body(nursery):
    wire = Wire(nursery)
    await wire.client.send_all(b"HEAD / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
    head, _, body = (await wire.everything()).partition(b"\r\n\r\n")
    assert b"content-length: " in head.lower()
    assert b"content-length: 0" not in head.lower()
    assert body == b""


async def test_expect_100_continue_is_told_to_go_on(nursery):
    wire = Wire(nursery)
    await wire.client.send_all(
        b"POST / HTTP/1.1\r\nhost: x\r\nexpect: 100-continue\r\ncontent-length: 2\r\n\r\n"
    )
    assert b"100 Continue" in await wire.client.receive_some()
    await wire.client.send_all(b"ok")
    assert b'"body":"ok"' in await wire.client.receive_some()


async def test_a_declared_body_over_the_limit_is_refused_before_it_is_read(nursery):
    wire = Wire(nursery)
    await wire.client.send_all(b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 1001\r\n\r\n")
    out = await wire.everything()
    assert out.startswith(b"HTTP/1.1 413")
    assert b'"reason":"RequestEntityTooLarge"' in out
    assert wire.counters.requests == 0


async def test_a_chunked_body_over_the_limit_is_refused_while_it_is_read(nursery):
    wire = Wire(nursery)
    await wire.client.send_all(
        b"POST / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n"
        + (b"190\r\n" + b"x" * 0x190 + b"\r\n") * 3
    )
    assert (await wire.everything()).startswith(b"HTTP/1.1 413")
    assert wire.counters.body_bytes == 0


async def test_all_bodies_together_have_a_limit(nursery):
    wire = Wire(nursery)
    wire.counters.body_bytes = 1000  # what others hold
    await wire.client.send_all(
        b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 600\r\n\r\n" + b"x" * 600
    )
    out = await wire.everything()
    assert out.startswith(b"HTTP/1.1 503")
    assert b"retry-after: 1" in out.lower()
    assert wire.counters.body_bytes == 1000


async def test_a_head_over_the_limit_is_refused(nursery):
    wire = Wire(nursery)
    await wire.client.send_all(b"GET / HTTP/1.1\r\nhost: x\r\nx-long: " + b"y" * 3000)
    assert (await wire.everything()).startswith(b"HTTP/1.1 431")


async def test_a_connection_that_sends_nothing_is_closed_at_the_idle_timeout(
    nursery, autojump_clock
):
    wire = Wire(nursery)
    assert await wire.everything() == b""
    assert trio.current_time() == pytest.approx(60, abs=1)
    assert wire.counters.timeouts == 1


async def test_half_a_head_is_refused_at_the_header_timeout(nursery, autojump_clock):
    wire = Wire(nursery)
    await wire.client.send_all(b"GET / HT")
    assert (await wire.everything()).startswith(b"HTTP/1.1 408")
    assert trio.current_time() == pytest.approx(10, abs=1)


async def test_half_a_body_is_refused_at_the_body_timeout(nursery, autojump_clock):
    wire = Wire(nursery)
    await wire.client.send_all(b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 10\r\n\r\nabc")
    assert (await wire.everything()).startswith(b"HTTP/1.1 408")
    assert trio.current_time() == pytest.approx(20, abs=1)


async def test_errors_of_handlers_become_status_documents(nursery):
    async def handler(request):
        raise NotFound("get thing: no such thing", hint="look elsewhere")

    status, body = await Wire(nursery, handler).ask("GET", "/")
    said = json.loads(body)
    assert (status, said["kind"], said["reason"]) == (404, "Status", "NotFound")
    assert "look elsewhere" in said["message"]


async def test_a_stream_goes_out_chunk_by_chunk_and_the_connection_lives_on(nursery):
    async def handler(request):
        async def produce(send):
            for part in (b"a", b"b", b"c"):
                await send(part)

        return Stream(produce, "text/plain")

    wire = Wire(nursery, handler)
    for _ in range(2):
        assert await wire.ask("GET", "/") == (200, b"abc")


async def test_an_error_before_the_first_chunk_is_a_status_and_after_it_a_cut(nursery):
    async def handler(request):
        async def produce(send):
            if request.path == "/late":
                await send(b"some")
            raise Conflict("stream: went wrong")

        return Stream(produce)

    status, body = await Wire(nursery, handler).ask("GET", "/early")
    assert (status, json.loads(body)["reason"]) == (409, "Conflict")
    wire = Wire(nursery, handler)
    await wire.client.send_all(b"GET /late HTTP/1.1\r\nhost: x\r\n\r\n")
    out = await wire.everything()
    assert out.startswith(b"HTTP/1.1 200")
    assert not out.endswith(b"0\r\n\r\n")


async def test_a_stream_ends_when_its_client_leaves(nursery):
    ended = trio.Event()

    async def handler(request):
        async def produce(send):
            try:
                await send(b"first")
                await trio.sleep_forever()
            finally:
                ended.set()

        return Stream(produce)

    wire = Wire(nursery, handler)
    await wire.client.send_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
    assert b"first" in await wire.client.receive_some()
    await wire.client.aclose()
    with trio.fail_after(5):
        await ended.wait()
        await wire.ended.wait()


async def test_a_request_pipelined_behind_a_stream_waits_for_its_end(nursery):
    release = trio.Event()

    async def handler(request):
        async def produce(send):
            await send(b"first")
            await release.wait()

        return Stream(produce) if request.path == "/stream" else Reply.json("second")

    wire = Wire(nursery, handler)
    await wire.client.send_all(b"GET /stream HTTP/1.1\r\nhost: x\r\n\r\n")
    assert b"first" in await wire.client.receive_some()
    await wire.client.send_all(b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n")
    await trio.testing.wait_all_tasks_blocked()
    release.set()
    assert (await wire.everything()).endswith(b'"second"')


@pytest.mark.parametrize("paged", [False, True])
async def test_a_client_that_takes_nothing_is_cut(nursery, autojump_clock, paged):
    """But not one whose person reads page by page."""
    sent = 0

    async def handler(request):
        async def produce(send):
            nonlocal sent
            while True:
                await send(b"x" * 1000)
                sent += 1

        return Stream(produce, paged=paged)

    client, server = trio.testing.lockstep_stream_pair()  # a send waits for its receive
    connection = Connection(server, handler, LIMITS, Counters())
    with trio.move_on_after(100):
        async with trio.open_nursery() as inner:
            inner.start_soon(connection.serve)
            await client.send_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
    assert sent == 0
    assert trio.current_time() == pytest.approx(100 if paged else 30, abs=1)


async def test_finish_ends_idle_ones_at_once_and_lets_requests_end(nursery):
    idle = Wire(nursery)
    release = trio.Event()

    async def slow(request):
        await release.wait()
        return Reply.json("done")

    busy = Wire(nursery, slow)
    await busy.client.send_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
    await trio.testing.wait_all_tasks_blocked()
    idle.connection.finish()
    busy.connection.finish()
    assert await idle.everything() == b""
    await trio.testing.wait_all_tasks_blocked()
    assert not busy.ended.is_set()
    release.set()
    out = await busy.everything()
    assert out.endswith(b'"done"')
    assert b"connection: close" in out.lower()


PIECES = st.sampled_from([
    b"GET / HTTP/1.1\r\nhost: x\r\n\r\n", b"POST /a?b=c HTTP/1.1\r\nhost: x\r\n",
    b"content-length: 3\r\n\r\nabc", b"transfer-encoding: chunked\r\n\r\n", b"5\r\nhello\r\n",
    b"0\r\n\r\n", b"\r\n", b"expect: 100-continue\r\n", b"upgrade: websocket\r\n",
    b"connection: upgrade\r\n", b"GET /%zz%00%ff HTTP/1.0\r\n\r\n", b"PRI * HTTP/2.0\r\n\r\nSM\r\n",
    b"\x16\x03\x01\x02\x00\x01", b"content-length: 99999999999999999999\r\n\r\n",
    b"GET /?" + b"a&" * 400 + b" HTTP/1.1\r\nhost: x\r\n\r\n",
])  # fmt: skip


@settings(max_examples=examples(150))
@given(st.lists(st.one_of(PIECES, st.binary(max_size=40)), max_size=8))
def test_whatever_bytes_come_it_answers_or_closes_and_holds_no_body(pieces):
    async def main():
        async with trio.open_nursery() as nursery:
            wire = Wire(nursery)
            out = b""
            for piece in pieces:
                try:
                    await wire.client.send_all(piece)
                except trio.BrokenResourceError:
                    break
            await wire.client.send_eof()
            with trio.fail_after(200):
                out = await wire.everything()
                await wire.ended.wait()
            assert out == b"" or out.startswith(b"HTTP/1.1 ")
            assert wire.counters.body_bytes == 0

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))


async def test_a_bug_in_a_stream_costs_its_client_only(nursery, caplog):
    async def handler(request):
        async def produce(send):
            await send(b"x")
            async with trio.open_nursery():
                raise ValueError("a bug")

        return Stream(produce)

    wire = Wire(nursery, handler)
    await wire.client.send_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
    assert not (await wire.everything()).endswith(b"0\r\n\r\n")
    assert "connection failed" in caplog.text
    caplog.clear()


async def test_a_write_to_a_client_that_left_is_no_bug(nursery, caplog):
    async def handler(request):
        async def produce(send):
            async with trio.open_nursery():
                raise trio.BrokenResourceError

        return Stream(produce)

    wire = Wire(nursery, handler)
    await wire.client.send_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
    assert await wire.everything() == b""
    assert "connection failed" not in caplog.text


ASKED = [
    b"GET /a?b=c HTTP/1.1\r\nHost: x\r\nAccept: */*\r\n\r\n",
    b"POST /a HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\nok",
    b"HEAD /a HTTP/1.1\r\nHost: x\r\n\r\n",
    b"GET /" + b"a" * 1900 + b" HTTP/1.1\r\nHost: x\r\n\r\n",
    b"GET /?" + b"a&" * 300 + b" HTTP/1.1\r\nHost: x\r\n\r\n",  # too many fields: 400
]


async def answer_of(wire, method):
    """Status, headers less the date, body, and whether the connection is kept."""
    http = h11.Connection(h11.CLIENT)
    http.send(h11.Request(method=method, target="/", headers=[("host", "x")]))
    http.send(h11.EndOfMessage())
    head, body = None, b""
    while not isinstance(event := http.next_event(), h11.EndOfMessage | h11.ConnectionClosed):
        if event is h11.NEED_DATA:
            http.receive_data(await wire.client.receive_some())
        elif isinstance(event, h11.Data):
            body += event.data
        else:
            head = event
    headers = {name: value for name, value in head.headers if name != b"date"}
    return head.status_code, headers, body, http.their_state is h11.DONE


@pytest.mark.parametrize("asked", ASKED)
async def test_in_one_piece_or_in_two_a_request_has_the_same_answer(nursery, asked):
    """In one it goes past h11, in two through it."""
    method = asked.partition(b" ")[0]
    whole, halves = Wire(nursery), Wire(nursery)
    await whole.client.send_all(asked)
    await halves.client.send_all(asked[:9])
    await trio.testing.wait_all_tasks_blocked()
    await halves.client.send_all(asked[9:])
    answer = await answer_of(whole, method)
    assert answer == await answer_of(halves, method)
    assert (whole.counters.requests, whole.counters.failures, whole.counters.body_bytes) == (
        halves.counters.requests, halves.counters.failures, halves.counters.body_bytes
    )  # fmt: skip


async def test_replies_and_streams_take_turns_on_one_connection(nursery):
    async def handler(request):
        async def produce(send):
            await send(b"one")
            await send(b"two")

        if request.path == "/stream":
            return Stream(produce)
        if request.path == "/headers":
            return Reply.json({}, headers=(("warning", "299 - x"),))
        return await echo(request)

    wire = Wire(nursery, handler)
    for _ in range(2):
        assert json.loads((await wire.ask("PUT", "/a", body=b"{}"))[1])["body"] == "{}"
        assert await wire.ask("GET", "/stream") == (200, b"onetwo")
        assert (await wire.ask("GET", "/b", [("accept", "a"), ("accept", "b")]))[0] == 200
        assert await wire.ask("GET", "/headers") == (200, b"{}")
        assert (await wire.ask("HEAD", "/c"))[0] == 200
    assert wire.counters.protocol_errors == 0
    assert wire.counters.body_bytes == 0


async def test_a_body_that_arrives_with_its_head_counts_against_the_limits_too(nursery):
    wire = Wire(nursery)
    await wire.client.send_all(
        b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 1001\r\n\r\n" + b"x" * 1001
    )
    assert b" 413 " in await wire.everything()


@pytest.mark.parametrize(
    "first",
    [
        b"GET / HTTP/1.0\r\n\r\n",
        b"GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n",
        b"GET / HTTP/1.1\r\nhost: x\r\nconnection: upgrade, close\r\nupgrade: h2c\r\n\r\n",
    ],
)
async def test_nothing_is_read_after_a_request_that_ends_the_connection(nursery, first):
    wire = Wire(nursery)
    await wire.client.send_all(first + b"GET /second HTTP/1.1\r\nhost: x\r\n\r\n")
    out = await wire.everything()
    assert out.count(b"HTTP/1.1 200 OK\r\n") == 1
    assert b"\r\nconnection: close\r\n" in out


@pytest.mark.parametrize(
    "reply", [Reply(headers=(("location", "/\r\nx: y"),)), Reply(content_type="a/b\r\nx: y")]
)
async def test_a_field_with_a_line_break_is_never_sent(nursery, reply):
    async def handler(request):
        return reply

    wire = Wire(nursery, handler)
    await wire.client.send_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
    assert await wire.everything() == b""


async def test_a_malformed_request_after_a_head_request_gets_its_whole_status(nursery):
    wire = Wire(nursery)
    await wire.ask("HEAD", "/")
    await wire.client.send_all(b"nonsense\r\n\r\n")
    head, _, body = (await wire.everything()).partition(b"\r\n\r\n")
    assert head.startswith(b"HTTP/1.1 400 ")
    assert json.loads(body)["code"] == 400


async def test_the_answer_while_stopping_says_that_the_connection_ends(nursery):
    async def handler(request):
        wire.connection.finish()
        return await echo(request)

    wire = Wire(nursery, handler)
    await wire.client.send_all(ASKED[0])
    assert b"connection: close" in (await wire.everything()).lower()
    await wire.ended.wait()
