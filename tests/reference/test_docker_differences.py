"""Each accepted difference from Docker is a real one, has a reason, and is in the manual."""

from __future__ import annotations

import pytest

from tests.docker import recording
from tests.docker.table import FIXTURES, SERVICES

MANUAL = FIXTURES.parents[1] / "edgek" / "docs" / "compose.md"


@pytest.mark.parametrize("difference", recording.DIFFERENCES, ids=lambda each: each["manual"])
def test_a_difference_is_real_and_documented(difference):
    docker = recording.recorded()
    assert all(docker[question] != answer for question, answer in difference["answers"].items())
    section = MANUAL.read_text().partition("## Differences from Docker")[2].partition("\n## ")[0]
    assert difference["why"]
    assert difference["manual"] in " ".join(section.split())


def test_every_question_has_been_recorded():
    asked = {f"{name}: {q}" for name, service in SERVICES.items() for q in service.get("see", ())}
    assert asked <= recording.recorded().keys()
