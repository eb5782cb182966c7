"""A reboot starts the same services again under Docker and under edgek."""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from tests.docker.sequence_host import SequenceHost
from tests.docker.sequences import Sequence
from tests.site import site

pytestmark = pytest.mark.long

COMPOSE = """
x-service: &service
  image: registry.test:5000/app:1
  init: true
  entrypoint: [sh, -c, 'echo started >> /data/$$0; exec sleep 1d']
  volumes: [./data:/data]
services:
  once: {<<: *service, command: [once], restart: "no"}
  always: {<<: *service, command: [always], restart: always}
"""


@pytest.fixture(params=["docker", "edgek"])
def engine(request: pytest.FixtureRequest, rigs: None) -> Iterator[SequenceHost]:
    if reason := site.lacking():
        pytest.skip(reason)
    host = SequenceHost(f"test{os.getpid()}-reboot", request.param)
    try:
        host.up()
        yield host
    finally:
        host.down()


def test_a_service_with_restart_no_stays_down_until_it_is_started(engine: SequenceHost) -> None:
    folder = engine.write_files(Sequence("reboot", {"compose.yaml": COMPOSE}, [], [], True, []))

    def run(line: str) -> str:
        result = engine.run_line(folder, line)
        assert result.exit == 0, result.stderr
        return result.stdout

    def has_started(service: str, times: int) -> None:
        run(f"eventually sh -c 'test $(wc -l < data/{service}) = {times}'")

    run("docker compose up -d")
    has_started("once", 1)
    has_started("always", 1)
    engine.host.reboot()
    has_started("always", 2)
    assert run("eventually docker compose ps -a --services --status exited") == "once\n"
    has_started("once", 1)
    run("docker compose start once")
    has_started("once", 2)
