"""What a backup asks of another member, byte for byte as older members expect it."""

from types import SimpleNamespace

import pytest
import trio.testing

from edgek.backup.context import Job
from edgek.cache.cache import Cache
from edgek.errors import Conflict, Unavailable
from edgek.server.backup.serve import Members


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
    members, far = await member(b'{"snapshot": "2e"}')
    assert await members.send("n2", Job("daily", "a,b", **fields)) == "2e"
    line = b"POST /apis/edgek.dev/v1/backup/offsite?schedule=daily&tags=a%%2Cb&%s HTTP/1.1\r\n"
    assert await far.receive_some() == line % query + b"host: n2\r\nconnection: close\r\n\r\n"


async def test_the_error_of_a_job_is_raised():
    members, _ = await member(b'{"error": "the disk is full"}')
    with pytest.raises(Unavailable, match="the disk is full"):
        await members.send("n2", Job(volume="v"))


async def test_images_are_listed_but_not_for_another_member():
    members, far = await member(b'{"items": [{"id": "a"}]}')
    assert await members.images("n2") == [{"id": "a"}]
    assert (await far.receive_some()).startswith(b"GET /apis/edgek.dev/v1/backup/images HTTP/1.1")
    members, _ = await member(b"", asked_by="n3")
    with pytest.raises(Conflict):
        await members.images("n2")
