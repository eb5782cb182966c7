"""Lives of one host. A failure names its seed: `SingleHostWorld(seed).run()` replays it."""

import pytest

from tests.simulation.controllers.host import SingleHostWorld
from tests.simulation.seeds import seeds

STORMY = seeds(50)
CALM = seeds(20)


@pytest.mark.parametrize("seed", STORMY)
def test_stormy_hosts_come_to_rest(seed):
    live(seed)


@pytest.mark.parametrize("seed", CALM)
def test_calm_hosts_never_fall_below_the_floor(seed):
    live(seed, calm=True)


def test_a_seed_replays_exactly():
    logs = []
    for _ in range(2):
        world = SingleHostWorld(7)
        world.run()
        logs.append(world.bench.log)
    assert logs[0] == logs[1]
    assert len(logs[0]) > 100


def live(seed: int, *, calm: bool = False) -> None:
    world = SingleHostWorld(seed, calm=calm)
    try:
        world.run()
    except BaseException as error:
        error.add_note(f"seed {seed}, calm={calm}; last writes:")
        for line in world.bench.log[-25:]:
            error.add_note(f"  {line}")
        raise
