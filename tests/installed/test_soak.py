"""Seeds of the soak test on installed hosts, where the project's folder has a real grant."""

from pathlib import Path

import pytest

from tests.installed.harness import rig
from tests.simulation.seeds import seeds
from tests.soak.runner import Plan, lacking, play

LACKING = lacking() or rig.lacking()

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(bool(LACKING), reason=LACKING),
]


@pytest.mark.parametrize("seed", seeds(2))
def test_a_seed(seed: int, tmp_path: Path) -> None:
    result = play(Plan(seed, installed=True), tmp_path / "log")
    assert not result.failure, str(result)
