"""A restore point of two claims shows one instant, and its restore outlasts a power cut."""

import subprocess
import time
from pathlib import Path

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.support.polling import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

NAME = "e2einst"
COMPOSE = """\
name: shop
services:
  writer:
    image: localhost/edgek-hello:1
    entrypoint: [sh, -c, "trap exit TERM; while sleep 0.01; do echo >> /a/n; echo >> /b/n; done"]
    restart: always
    volumes: ["./data:/a", "named:/b"]
    x-edgek: {data: {/a: true}}
volumes: {named: {}}
"""
FILL = "for n in 1 2 3; do head -c 30000000 /dev/urandom | tee /a/big$n > /b/big$n; done"
SUMS = "md5sum /a/big* /b/big*; stat -c %i /a/photo /b/photo"


def test_one_instant_comes_back_after_a_power_cut() -> None:
    with hosts(1, NAME) as (node,):

        def in_pod(script: str) -> str:
            command = ("exec", "-n", "shop", "deploy/writer", "--", "sh", "-c", script)
            return node.edgek(*command, check=False)

        def stored(name: str) -> list[Path]:
            return list(node.state_dir.glob(f"volumes/.edgek/copies/*/*/data/{name}"))

        data = node.projects_dir / "shop/data"
        data.mkdir(parents=True)
        node.run("chown", f"--reference={node.state_dir}", str(data))
        data.with_name("compose.yaml").write_text(COMPOSE)
        node.edgek("apply", "-f", str(data.with_name("compose.yaml")), "--wait")
        before = in_pod(f"date | tee /a/photo /tmp/same-container > /b/photo; {FILL}; {SUMS}")

        node.edgek("project", "snapshot", "shop")
        one, other = (file.stat().st_size for file in stored("n"))
        assert abs(one - other) <= 1
        assert in_pod("cat /tmp/same-container")
        (point,) = node.json("get", "-n", "shop", "restorepoints")["items"]

        assert in_pod(f"{FILL}; {SUMS}") != before
        restore = ["edgek", "project", "restore", "shop", point["metadata"]["name"], "--yes"]
        with subprocess.Popen([*node.prefix, *restore]) as command:
            while not any(data.glob(".edgek-draft-*")):
                assert command.poll() is None
                time.sleep(0.005)
            cluster("kill", node.name, name=NAME)
            command.kill()
        cluster("restart", node.name, name=NAME)
        until(lambda: in_pod("echo up"), "the pod runs again", 180)
        assert in_pod(SUMS) == before
        assert not any(data.glob(".edgek-*"))

        node.edgek("project", "snapshot", "shop")
        assert [file.stat().st_nlink for file in stored("photo")] == [3] * 6
        assert len({file.stat().st_ino for file in stored("big1")}) == 4
