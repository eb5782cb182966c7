"""conmon replaces a log that is full; what it replaced is kept, and a follower goes on."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import aclosing

import pytest
import trio

from edgek.pods.logs.reader import LogOptions, log_path, read_log
from tests.support.pods.podman_agent import running_agent
from tests.support.pods.podman_host import PodmanHost
from tests.support.pods.podman_rig import pod_document

pytestmark = pytest.mark.podman
LINES = 3000
FILE_BYTES = 20_000  # 400 lines


@pytest.fixture(scope="module")
def host() -> Iterator[PodmanHost]:
    with PodmanHost("logs") as made:
        yield made


class Writer:
    async def wait_gone(self) -> None:
        await trio.sleep_forever()

    def ended(self) -> bool:
        return False


@pytest.mark.long
async def test_a_log_is_bounded_and_followed_through_its_rotations(host):
    """A line in about 2 ms: ten files in six seconds."""
    count = f"i=0; while [ $i -lt {LINES} ]; do i=$((i+1)); echo $i; cat /dev/null; done; sleep 999"
    command = {"command": ["/bin/sh", "-c", count], "image": "localhost/edgek-test:1"}
    settings = {"container_log_bytes_max": FILE_BYTES, "container_log_files_max": 3}
    async with running_agent(host, **settings) as agent:
        uid = (await agent.tell(do="create", doc=pod_document("web", container=command)))["uid"]
        await agent.until_running("web")
        path = log_path(host.state, uid, "main", 0)
        got = b""
        async with aclosing(read_log(path, LogOptions(), Writer())) as chunks:
            with trio.fail_after(90):
                while not got.endswith(b"\n%d\n" % LINES):
                    got += await anext(chunks)
        numbers = [int(line) for line in got.split()]
        assert numbers == list(range(1, LINES + 1)), "each line once, in order"

        size = sum({f.stat().st_ino: f.stat().st_size for f in path.parent.iterdir()}.values())
        assert size <= 3 * FILE_BYTES + 4096
        async with aclosing(read_log(path, LogOptions())) as chunks:
            kept = b"".join([chunk async for chunk in chunks]).split()
        assert kept[-1] == b"%d" % LINES
        assert len(kept) > FILE_BYTES // 50, "more than the file that is written now"


async def test_what_a_busy_container_uses_is_measured(host):
    """Here, for the host is already there: the figures of `edgek top`, from the real kernel."""
    busy = {"command": ["/bin/sh", "-c", "while :; do :; done"], "image": "localhost/edgek-test:1"}
    async with running_agent(host) as agent:
        await agent.tell(do="create", doc=pod_document("busy", container=busy))
        await agent.until_running("busy")
        said = await agent.tell(do="usage")
        use = said["pods"]["busy"]["main"]
        assert use["cpu"] > 0.02, "it spins, on a machine that may be busy"
        assert 0 < use["memory"] < 100 << 20
        assert said["node"]["memory"] > use["memory"]
