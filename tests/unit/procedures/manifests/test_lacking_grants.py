"""Only what a project's files ask for is offered to sudo, whatever the agent names."""

import pytest

from edgek.procedures.manifests.lacking_grants import _is_asked_for
from edgek.projects.compose.needs import asked_grants

POD = {"hostNetwork": True, "volumes": [{"nfs": {"server": "nas", "path": "/films"}}]}


@pytest.mark.parametrize(
    ("command", "is_offered"),
    [
        ("sudo edgek host folder /srv/media --keep-owners", True),
        ("sudo edgek host device /dev/ttyUSB0", True),
        ("sudo edgek host host-network --lowest-port 53", True),
        ("sudo edgek host share nas:/films", True),
        ("sudo edgek host folder /srv --keep-owners", False),
        ("sudo edgek host folder /srv/media --keep-owners --trust-edgek", False),
        ("sudo edgek host privileged", False),
        ("edgek create namespace blog", False),
    ],
)
def test_a_command_must_match_the_files(command, is_offered):
    paths = {"/srv/media", "/dev/ttyUSB0"}
    assert _is_asked_for(command, paths, asked_grants([POD])) is is_offered
