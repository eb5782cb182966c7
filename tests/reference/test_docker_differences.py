"""Each accepted difference from Docker is a real one, has a reason, and is in the manual."""

from __future__ import annotations

import pytest

from edgek.cli.manual import section, text
from tests.docker import recording
from tests.docker.table import SERVICES

MANUAL = (
    section(text("compose"), "Differences from Docker")
    + section(text("compose"), "What a project becomes")
    + section(text("compose-keys"), "Keys that work differently")
)


@pytest.mark.parametrize("difference", recording.DIFFERENCES, ids=lambda each: each["manual"])
def test_a_difference_is_real_and_documented(difference):
    docker = recording.recorded()
    assert all(docker[question] != answer for question, answer in difference["answers"].items())
    assert difference["why"]
    assert difference["manual"] in " ".join(MANUAL.split())


def test_every_question_has_been_recorded():
    asked = {f"{name}: {q}" for name, service in SERVICES.items() for q in service.get("see", ())}
    assert asked <= recording.recorded().keys()
