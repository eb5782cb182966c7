"""How Podman's listing of a container is read."""

import pytest

from edgek.host.runtime.model import Phase
from edgek.host.runtime.podman import responses

NEVER = -62135596800  # Go's zero time


@pytest.mark.parametrize(
    ("state", "exited", "started_at", "exited_at", "phase"),
    [
        pytest.param("exited", True, 100, 100, Phase.EXITED, id="a short run"),
        pytest.param("exited", True, 100, 50, Phase.EXITED, id="a clock that was set back"),
        pytest.param("exited", False, 100, 150, Phase.EXITED, id="an exit without conmon"),
        pytest.param("created", False, 100, NEVER, Phase.CREATED, id="a boot under Podman 4.3"),
        pytest.param("exited", False, 100, NEVER, Phase.CREATED, id="a boot under Podman 5"),
        pytest.param("exited", False, 100, 100, Phase.CREATED, id="a boot in the second run"),
    ],
)
def test_only_a_recorded_exit_counts_as_one(state, exited, started_at, exited_at, phase):
    times = {"StartedAt": started_at, "ExitedAt": exited_at}
    listed = responses.listed({"Id": "a", "State": state, "Exited": exited, **times})
    assert (listed.phase, listed.started_at) == (phase, started_at)
