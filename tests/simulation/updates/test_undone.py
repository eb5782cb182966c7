"""An undone image stays undone across a partition. `projects/updates/records/undone.py` has the
trial."""

import pytest

from edgek.projects.updates.records import good_template
from tests.simulation.seeds import seeds
from tests.simulation.updates import undone


@pytest.mark.parametrize(
    "act", [undone.edit, pytest.param(undone.down_and_up, marks=pytest.mark.long)]
)
def test_a_host_that_missed_the_restore_does_not_bring_the_image_back(act):
    for seed in seeds(2):
        assert undone.run(seed, act) == "", seed


@pytest.mark.long
def test_the_checker_notices_a_service_that_takes_up_a_stale_history(monkeypatch):
    monkeypatch.setattr(good_template, "awaits_history", lambda *_: False)
    assert undone.run(0, undone.down_and_up).startswith("new data: ")
