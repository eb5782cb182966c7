"""The replay of each known fault of the soak test shows it, until it is marked as mended."""

from pathlib import Path

import pytest

from tests.soak import actions
from tests.soak.known_faults import KNOWN, replays
from tests.soak.owner import RuleBrokenError
from tests.soak.runner import Plan, lacking, play

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(lacking()), reason=lacking()),
]
EXPECTED = pytest.mark.xfail(raises=RuleBrokenError, strict=True, reason="a known fault")
FAULTS = [pytest.param(name, marks=EXPECTED if name in KNOWN else ()) for name in replays()]


@pytest.mark.parametrize("name", FAULTS)
def test_the_fault_is_gone(name: str, tmp_path: Path) -> None:
    fault = replays()[name]
    replay = [actions.parse(text) for text in fault.steps.split()]
    shape = frozenset(fault.shape.split())
    for _ in range(fault.tries):
        result = play(Plan(replay=replay, shape=shape, strict=True), tmp_path / "log")
        if result.known == [name]:
            raise RuleBrokenError(result.violation)
        assert not result.failure, str(result)
        assert result.taken == replay
