"""What a backup asks of another member, byte for byte as 2026.12.6 expects it."""

from functools import partial
from types import SimpleNamespace

import orjson
import pytest
import trio.testing

from edgek.cluster.cache.cache import Cache
from edgek.errors import Conflict, PeerUnavailable, Unavailable
from edgek.server.backup import transfers
from edgek.server.backup.serve import Members
from edgek.storage.backup.context import Job, ProjectJob


async def member(body, asked_by=""):
    near, far = trio.testing.memory_stream_pair()
    await far.send_all(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))

    async def remote(_node):
        return near

    return Members(SimpleNamespace(remote=remote, cache=Cache(), rights=None), asked_by), far


@pytest.mark.parametrize(
    ("fields", "query"),
    [
        ({"image": "ab"}, b"image=ab"),
        ({"parent": "1f", "path": "/a"}, b"parent=1f&filled=&path=%2Fa"),
        ({"parent": "1f", "filled": True, "volume": "v"}, b"parent=1f&filled=true&volume=v"),
    ],
)
async def test_a_job_is_sent_as_a_query(fields, query):
    members, far = await member(b' {"snapshot": "2e"}\n')
    assert await members.send("n2", Job("daily", "a,b", **fields)) == "2e"
    line = b"POST /apis/edgek.dev/v1/backup/offsite?schedule=daily&tags=a%%2Cb&%s HTTP/1.1\r\n"
    assert await far.receive_some() == line % query + b"host: n2\r\nconnection: close\r\n\r\n"


async def test_the_error_of_a_job_is_raised():
    members, _ = await member(b' {"error": "the disk is full"}\n')
    with pytest.raises(Unavailable, match="the disk is full"):
        await members.send("n2", Job(volume="v"))


async def test_images_are_listed_but_not_for_another_member():
    members, far = await member(b'{"items": [{"id": "a"}]}')
    assert await members.images("n2") == [{"id": "a"}]
    assert (await far.receive_some()).startswith(b"GET /apis/edgek.dev/v1/backup/images HTTP/1.1")
    members, _ = await member(b"", asked_by="n3")
    with pytest.raises(Conflict):
        await members.images("n2")


async def member_that_sends(*chunks):
    """It sends each chunk after a minute, and then nothing more."""
    near, far = trio.testing.memory_stream_pair()

    async def remote(_node):
        return near

    async def send():
        await far.send_all(b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n")
        for chunk in chunks:
            await trio.sleep(60)
            await far.send_all(b"%x\r\n%s\r\n" % (len(chunk), chunk))

    return Members(SimpleNamespace(remote=remote, cache=Cache(), rights=None)), send


async def ignore(*_):
    pass


@pytest.mark.parametrize("is_project", [False, True])
async def test_a_member_that_falls_silent_is_given_up_on(nursery, is_project):
    members, send = await member_that_sends(*[b" "] * 100)
    nursery.start_soon(send)
    began = trio.current_time()
    project = partial(members.send_project, "n2", ProjectJob("daily", "", "blog", "", {}), ignore)
    transfer = project if is_project else partial(members.send, "n2", Job(path="/a"))
    with trio.fail_after(6600), pytest.raises(PeerUnavailable, match="has not answered"):
        await transfer()
    assert trio.current_time() - began > 6000


async def test_a_member_that_sends_only_its_head_is_given_up_on(nursery):
    members, send = await member_that_sends()
    nursery.start_soon(send)
    with trio.fail_after(600), pytest.raises(PeerUnavailable, match="has not answered"):
        await members.send("n2", Job(path="/a"))


async def test_a_line_that_was_cut_off_is_no_result():
    members, _ = await member(b' {"snapshot": "2e"}')
    with pytest.raises(Unavailable, match="ended the connection"):
        await members.send("n2", Job(path="/a"))


async def test_the_answer_of_a_day_is_read_with_its_facts():
    async def work(_show):
        await trio.sleep(86400)
        raise Unavailable("it is full").with_facts(repository="Full")

    body = bytearray()

    async def send(data):
        body.extend(data)

    await transfers.answer(work, "application/json").produce(send)
    assert orjson.loads(body)["error"] == "it is full"
    members, _ = await member(bytes(body))
    with pytest.raises(Unavailable) as caught:
        await members.send("n2", Job(volume="v"))
    assert caught.value.facts == {"repository": "Full"}
