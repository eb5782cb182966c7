"""The projects in fixtures/docker see what they saw under Docker, with the listed differences."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.docker import recording
from tests.docker.run import Edgek
from tests.e2e.conftest import Node, hosts

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not shutil.which("curl"), reason="needs curl"),
]


@pytest.fixture
def host() -> Iterator[Node]:
    with hosts(1, "asdocker") as (only,):
        yield only


def test_edgek_answers_as_docker_did(host: Node) -> None:
    def shell(script: str):
        return host.run("bash", "-ec", script, check=False)

    with tempfile.TemporaryDirectory(prefix="edgek-as-docker-", dir="/var/tmp") as folder:
        recording.compare(Edgek(shell, host.address, folder, Path(folder)))
