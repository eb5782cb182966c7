"""The recording in fixtures/docker is what Docker says, and an installed edgek agrees with it."""

from __future__ import annotations

import pytest

from tests.docker import recording
from tests.docker.run import Edgek
from tests.installed.harness import environments

pytestmark = pytest.mark.long


def test_the_recording_is_what_docker_says(boot):
    answers = recording.of_docker(boot("docker", docker=True))
    assert answers == recording.recorded(), "to record again, run scripts/reference --docker"


def test_edgek_answers_as_docker_did(boot):
    host, folder = boot("as-docker"), "/home/pi/projects"
    environments.install(host)
    host.run("useradd -m pi; chmod 700 /home/pi")
    edgek = Edgek(host.attempt, host.address, folder, host.path(folder))
    host.run(f"edgek host folder {folder} --keep-owners")
    recording.compare(edgek)
