"""A client follows long work for as long as it takes, also through another member."""

import json
import re
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from edgek.cluster.cache.cache import Cache
from edgek.errors import NotFound, PeerUnavailable
from edgek.server.http.connection import Connection, ConnectionLimits, Counters
from edgek.server.http.messages import Reply
from edgek.server.http.slow_answer import slow_answer
from edgek.server.streams import forward
from edgek.storage.local.disks import Disks
from edgek.storage.operations.context import gather
from edgek.util import progress

WORK_S = 600
FOLLOWING = f"{progress.HEADER}: 1\r\n"


class Work:
    def __init__(self, error=None):
        self.error = error
        self.ended_at = None

    async def __call__(self):
        try:
            with progress.step("Fetching") as step:
                step.total_bytes = WORK_S
                for step.done_bytes in range(WORK_S):
                    await trio.sleep(1)
        finally:
            self.ended_at = trio.current_time()
        if self.error:
            raise self.error
        return {"items": []}

    async def handle(self, _request):
        return Reply.json(await self())

    async def handle_slowly(self, _request):
        return await slow_answer(self)


def connect(nursery, handler):
    ours, theirs = trio.testing.memory_stream_pair()
    nursery.start_soon(Connection(theirs, handler, ConnectionLimits(), Counters()).serve)
    return ours


@asynccontextmanager
async def asking(handler, header=FOLLOWING, *, through_member=False):
    """Yield the client's end of a connection, on which a request has been sent."""

    async def remote(_node):
        return connect(nursery, handler)

    async def pass_on(request):
        context = SimpleNamespace(remote=remote, cache=Cache(), rights=None)
        return await forward.slow_answer_of(context, request, "far")

    async with trio.open_nursery() as nursery:
        client = connect(nursery, pass_on if through_member else handler)
        head = f"GET / HTTP/1.1\r\nhost: edgek\r\nconnection: close\r\n{header}\r\n"
        await client.send_all(head.encode())
        yield client
        nursery.cancel_scope.cancel()


async def answer_of(client, patience_s=5):
    """Return the reports of progress and the final answer. Fail at a longer silence."""
    text = ""
    while True:
        with trio.fail_after(patience_s):
            data = await client.receive_some()
        if not data:
            break
        text += data.decode()
    interim = rf"HTTP/1.1 102 Processing\r\n{progress.HEADER}: (.*?)\r\n\r\n"
    return [*map(json.loads, re.findall(interim, text))], re.sub(interim, "", text)


@pytest.mark.parametrize("through_member", [False, True])
async def test_the_client_is_told_the_progress_until_the_answer(through_member):
    async with asking(Work().handle_slowly, through_member=through_member) as client:
        reports, answer = await answer_of(client)
    assert (reports[-1]["phase"], reports[-1]["total"]) == ("Fetching", WORK_S)
    assert reports[-1]["done"] > WORK_S - 5
    assert answer.startswith("HTTP/1.1 200 ")
    assert answer.endswith('{"items":[]}')


async def test_a_late_error_keeps_its_status():
    async with asking(Work(NotFound("no such point")).handle) as client:
        _, answer = await answer_of(client)
    assert answer.startswith("HTTP/1.1 404 ")


@pytest.mark.parametrize("through_member", [False, True])
async def test_the_work_ends_when_the_client_leaves(through_member, autojump_clock):
    work = Work()
    async with asking(work.handle_slowly, through_member=through_member) as client:
        await trio.sleep(10)
        await client.aclose()
        left_at = trio.current_time()
        await trio.sleep(WORK_S)
    assert work.ended_at - left_at < 5


@pytest.mark.parametrize("through_member", [False, True])
async def test_a_client_that_does_not_follow_the_progress_gets_white_space(through_member):
    async with asking(Work().handle_slowly, "", through_member=through_member) as client:
        reports, answer = await answer_of(client, patience_s=10)
    assert reports == []
    assert '{"items":[]}' in answer


async def test_a_handler_that_hangs_outside_such_work_is_not_waited_for():
    async def hang(_request):
        await trio.sleep_forever()

    async with asking(hang) as client:
        with pytest.raises(trio.TooSlowError):
            await answer_of(client, patience_s=60)
    async with asking(hang, through_member=True) as client:
        _, answer = await answer_of(client)
    assert answer.startswith(f"HTTP/1.1 {PeerUnavailable.status} ")


async def test_a_host_that_measures_many_files_is_not_taken_for_a_silent_one():
    async def sizes(paths):
        await trio.sleep(WORK_S)
        return f"4\t{paths[0]}\n".encode()

    async def measure():
        disks = Disks(SimpleNamespace(sizes=sizes))
        return [{"usedBytes": await disks.size(Path("/trash"), background=False)}]

    context = SimpleNamespace(config=SimpleNamespace(node_name="here"), cache=Cache())
    items, silent = await gather(context, measure, {"hung": trio.sleep_forever})
    assert len(items) == 1
    assert silent == [{"node": "hung", "message": "it did not answer"}]
