"""The NAS of the tests is as far away and as unreliable as it claims to be."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator

import pytest

from tests.installed.harness.rig import Rig
from tests.site import link
from tests.site.nas import USER, Nas, Switch, lacking, running

pytestmark = pytest.mark.long


class Client:
    def __init__(self, laptop: Rig, nas: Nas) -> None:
        known = laptop.folder / "known_hosts"
        known.write_text(nas.secret()["known_hosts"])
        self.argv = [
            "nsenter", f"--net=/run/netns/{laptop.netns}", "sftp", "-b-", "-F/dev/null",
            f"-i{nas.identity}", "-oIdentitiesOnly=yes", "-oIdentityAgent=none",
            f"-oUserKnownHostsFile={known}", "-oConnectTimeout=3", "-oServerAliveInterval=1",
            f"{USER}@{nas.address}",
        ]  # fmt: skip

    def run(self, commands: str, timeout_s: float = 60) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            self.argv, input=commands, capture_output=True, text=True, timeout=timeout_s
        )

    def seconds(self, commands: str) -> float:
        began = time.monotonic()
        done = self.run(commands)
        assert done.returncode == 0, done.stderr
        return time.monotonic() - began


@pytest.fixture
def network() -> Iterator[tuple[Nas, Client]]:
    if reason := lacking():
        pytest.skip(reason)
    laptop = Rig(f"test{os.getpid()}-laptop")
    laptop.up_without_system(laptop.name)
    try:
        with running(f"test{os.getpid()}-nas", Switch.of_rig(laptop)) as nas:
            yield nas, Client(laptop, nas)
    finally:
        laptop.down()


def test_it_is_far_away_and_counts_requests(network, tmp_path):
    nas, client = network
    client.seconds("")
    of_a_login = nas.requests()
    assert client.seconds("".join(f"mkdir {n}\n" for n in range(50))) > 50 * link.ROUND_TRIP_S
    assert nas.requests() == 2 * of_a_login + 50
    data = os.urandom(5_000_000)
    (nas.home / "video").write_bytes(data)
    assert client.seconds(f"get video {tmp_path}") > len(data) * 8 / link.BITS_PER_S
    assert (tmp_path / "video").read_bytes() == data


def test_it_stalls_fills_up_and_vanishes_until_it_is_mended(network, tmp_path):
    nas, client = network
    (tmp_path / "photo").write_bytes(os.urandom(100_000))
    upload = f"put {tmp_path}/photo"
    nas.stall()
    with pytest.raises(subprocess.TimeoutExpired):  # Without keep-alives, ssh gives up after 4 s.
        client.run(upload, timeout_s=7)
    nas.mend()
    nas.fill()
    assert "Failure" in client.run(upload).stderr
    nas.vanish()
    assert "connect to host" in client.run(upload).stderr
    nas.mend()
    assert client.run(upload).returncode == 0
    assert (nas.home / "photo").read_bytes() == (tmp_path / "photo").read_bytes()
