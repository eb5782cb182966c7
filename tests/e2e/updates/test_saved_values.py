"""A Compose project on two real hosts, whose changed password and file are undone."""

from __future__ import annotations

import json
import tempfile
from pathlib import Path

import pytest

from edgek.api.stored.saved_config import NAME_PREFIX, POINT, RECORD
from tests.e2e.conftest import cluster, hosts
from tests.support.polling import until

NAME, WAIT_S = "values", 180
PROJECT = """\
name: safe
x-edgek: {update: {follow: tell, probation: 15s}}
services:
  app:
    image: localhost/edgek-hello:1
    restart: always
    stop_grace_period: 0s
    entrypoint:
      - sh
      - -c
      - echo $$PASSWORD $$(cat /conf) >> /data/starts; [ $$PASSWORD != bad ] && exec sleep 9999
    environment: {PASSWORD: "${PASSWORD}"}
    configs: [{source: conf, target: /conf}]
    volumes: ["data:/data"]
configs: {conf: {file: conf}}
volumes: {data: {}}
"""


@pytest.mark.long
@pytest.mark.timeout(600)
def test_a_changed_password_is_undone_also_after_a_power_cut() -> None:
    with hosts(2, NAME) as two, tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        node, folder = two[0], Path(name)
        folder.chmod(0o755)
        (folder / "compose.yaml").write_text(PROJECT)

        def apply(value: str) -> None:
            (folder / ".env").write_text(f"PASSWORD={value}\n")
            (folder / "conf").write_text(f"{value}-file")
            node.edgek("apply", "-f", name)

        def said(*argv: str) -> str:
            return node.run("edgek", argv[0], "-n", "safe", *argv[1:], check=False).stdout

        def await_starts(*values: str) -> None:
            def lines() -> set[str]:
                return {*said("exec", "deploy/app", "--", "cat", "/data/starts").splitlines()}

            until(lambda: lines() == {f"{v} {v}-file" for v in values}, f"{values} ran", WAIT_S)

        def copies_outside_points() -> list[dict]:
            words = node.edgek("get", "secrets", "-n", "safe").split()  # Only a table lists them.
            names = (word for word in words if word.startswith(NAME_PREFIX))
            answers = (said("get", "secret", name, "-o", "json") for name in names)
            secrets = [json.loads(answer) for answer in answers if answer.startswith("{")]
            marks = (secret["metadata"].get("annotations", {}) for secret in secrets)
            return [each for each in marks if RECORD in each and POINT not in each]

        apply("old")
        until(lambda: "passed its probation" in said("why", "deploy/app"), "it is good", WAIT_S)
        apply("bad")
        until(lambda: "was rolled back" in said("why", "deploy/app"), "it is undone", WAIT_S)
        await_starts("old")
        assert "pods get the saved values of" in said("why", "deploy/app")

        remove = "rm /data/starts && busybox sync /data"  # The power cut must not undo it.
        node.edgek("exec", "-n", "safe", "deploy/app", "--", "sh", "-c", remove)
        for verb in ("kill", "restart"):
            for each in two:
                cluster(verb, each.name, name=NAME)
        await_starts("old")

        apply("mended")
        await_starts("old", "mended")
        node.edgek("rollout", "status", "-n", "safe", "deploy/app")
        until(lambda: len(copies_outside_points()) == 2, "one set is left")
