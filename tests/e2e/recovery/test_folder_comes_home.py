"""A project's git repository moves to another real host, gets commits there, and comes home."""

import tempfile
import time
from pathlib import Path

import pytest

from tests.e2e.conftest import hosts
from tests.e2e.harness.volumes import shell
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]

COMPOSE = """\
name: wiki
services:
  web:
    image: localhost/edgek-hello:1
    entrypoint: [sh, -c, "trap exit TERM; while :; do sleep 0.2; done"]
    restart: always
    env_file: app.env
    volumes: ["./data:/data", "./app.env:/app.env:ro"]
    x-edgek: {data: {/data: true, /app.env: true}}
"""
DATA, SETTINGS = "wiki/folder-data", "wiki/folder-app-env"
COMMIT = "echo {0} | tee page > .env; git add .; git -c user.name=a -c user.email=a@b commit -m {0}"


def test_a_repository_comes_home_whole_and_is_restored_whole() -> None:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as top, hosts(2, "e2ehome") as (one, two):
        project, data = Path(top, "wiki"), Path(top, "wiki/data")

        def pod_reads(*words: str) -> None:
            command = ("exec", "-n", "wiki", "deploy/web", "--", "cat", "/data/.env", "/app.env")
            until_equal(lambda: one.edgek(*command, check=False).split(), [*words])

        def history() -> list[str]:
            assert shell(one, data, "git fsck --strict; git status --short") == ""
            return shell(one, data, "git log --format=%s").split()

        Path(top).chmod(0o777)
        shell(one, top, "git init -q wiki/data; echo first > wiki/app.env")
        shell(one, data, COMMIT.format("home"))
        (project / "compose.yaml").write_text(COMPOSE)
        one.edgek("apply", "-f", str(project / "compose.yaml"))
        pod_reads("home", "first")
        one.edgek("volume", "snapshot", DATA, "before")

        one.edgek("volume", "move", DATA, SETTINGS, "node2")
        pod_reads("home", "first")
        name = two.json("get", "-n", "wiki", "pvc/folder-data")["spec"]["volumeName"]
        away = two.json("get", f"pv/{name}")["spec"]["hostPath"]["path"]
        shell(two, away, COMMIT.format("away") + "; git gc -q")
        time.sleep(1)  # The time of a move is recorded in whole seconds.
        shell(one, project, "echo edited > app.env")

        said = two.edgek("volume", "move", DATA, SETTINGS, "node1")
        assert history() == ["away", "home"]
        pod_reads("away", "first")
        assert "'app.env'" in said
        assert "changed meanwhile ('app.env')" in one.edgek("status", check=False)
        assert "changed meanwhile" not in one.edgek("why", "-n", "wiki", "pvc/folder-data")

        copies = one.json("volume", "recover", SETTINGS)["items"]
        (edited,) = (copy["id"] for copy in copies if copy["lostWrites"])
        one.edgek("volume", "recover", SETTINGS, "--from", edited, "--yes")
        pod_reads("away", "edited")

        one.edgek("volume", "recover", DATA, "--from", "before", "--yes")
        assert history() == ["home"]
        copies = one.json("volume", "recover", DATA)["items"]
        (replaced,) = (copy["id"] for copy in copies if copy["lostWrites"])
        one.edgek("volume", "recover", DATA, "--from", replaced, "--yes")
        pod_reads("away", "edited")
        assert history() == ["away", "home"]

        one.edgek("volume", "snapshot", SETTINGS, "before")
        shell(one, project, "echo last > app.env")
        said = two.edgek("volume", "recover", SETTINGS, "--from", "before", "--yes")
        assert "these differ: 'app.env'" in said
        pod_reads("away", "last")
