"""A Compose project whose migration has the application's tag, in Debian's registry."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest

from tests.e2e.conftest import hosts
from tests.e2e.harness.updates import REGISTRY, application, push, running
from tests.support.polling import until

PROJECT = f"""
name: wiki
x-edgek: {{update: {{follow: tell, probation: 2s}}}}
x-service: &service
  image: {REGISTRY}/wiki:latest
  pull_policy: always
  init: true
  volumes: [data:/data]
services:
  migrate:
    <<: *service
    command: [sh, -c, "sleep 2; echo migrate-$$VERSION | tee -a /data/log; $$MIGRATION"]
  app:
    <<: *service
    restart: unless-stopped
    command: [sh, -c, "echo app-$$VERSION >>/data/log; exec sleep 9999"]
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
volumes:
  data:
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(400),
    pytest.mark.skipif(
        not all(map(shutil.which, ("debootstrap", "docker-registry", "skopeo"))),
        reason="needs debootstrap, docker-registry and skopeo",
    ),
]


def test_the_migration_follows_the_application(tmp_path: Path) -> None:
    storage = {"filesystem": {"rootdirectory": str(tmp_path / "registry")}}
    settings = tmp_path / "registry.yaml"
    settings.write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}})
    )
    with (
        hosts(2, "migr", f"--flag=--registries-insecure={REGISTRY}") as (node, _),
        running(node, tmp_path / "requests", "docker-registry", "serve", str(settings)),
    ):

        def publish(version: str, migration: str = "true") -> None:
            push(node, application(tmp_path / "app.tar", version, migration), "wiki:latest")

        def log() -> list[str]:
            argv = ("edgek", "exec", "-n", "wiki", "deploy/app", "--", "cat", "/data/log")
            return node.run(*argv, check=False).stdout.split()

        def update(code: int) -> str:
            done = node.run("edgek", "update", "-n", "wiki", check=False, timeout=120)
            print(done.stdout, done.stderr)
            assert done.returncode == code
            return done.stdout + done.stderr

        until(lambda: ":5000 " in node.run("ss", "-ltn").stdout, "the registry listens", 30)
        publish("1")
        node.edgek("apply", "-f", "-", "--wait", input=PROJECT, timeout=120)
        node.edgek("rollout", "status", "-n", "wiki", "deploy/app")

        publish("2", "false")
        printed = re.search(r"exit code 1 \(see `edgek (logs .*?)`", update(1))
        assert printed
        logs = printed[1].split()
        until(lambda: len(log()) == 4, "the old version and its migration start again", 40)
        assert log() == ["migrate-1", "app-1", "migrate-1", "app-1"]
        assert node.edgek(*logs).split() == ["migrate-2"]
        print(node.run("edgek", "status", "-n", "wiki", check=False).stdout)

        publish("3")
        update(0)
        assert logs[1] not in node.edgek("get", "pods", "-n", "wiki")
        assert log()[4:] == ["migrate-3", "app-3"]

        publish("4")
        assert "configured" not in node.edgek("apply", "-f", "-", input=PROJECT)
        node.edgek("delete", "-n", "wiki", "job", "--all")
        node.edgek("apply", "-f", "-", input=PROJECT)
        until(lambda: len(log()) > 6, "the new Job runs", 40)
        assert log()[6:] == ["migrate-3"]
