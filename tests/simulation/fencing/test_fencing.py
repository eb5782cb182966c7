"""Fencing under storms. A failure names its seed: `world.run(seed)` replays it (a seed of
the bag: `bag.run(seed)`)."""

import pytest

from tests.simulation.fencing import bag, world
from tests.simulation.mutants import fencing as mutants


@pytest.mark.parametrize("start", range(0, 60, 10))
@pytest.mark.long
def test_an_identity_never_runs_twice_and_runs_again_after_heal(start: int):
    starts = sum(world.run(seed).starts for seed in range(start, start + 10))
    assert starts > 10  # a world in which nothing ever runs proves nothing


def takeover(seed: int) -> bool:
    """After a storm, all voters die and a survivor takes over at once. It must get an identity that
    another survivor still runs, but not too early. Return whether the seed has two survivors."""
    played = world.run(seed)
    newest = played.epochs[max(played.epochs)]
    survivors = [host for host in played.hosts.values() if host.name not in newest.everybody]
    if len(survivors) < 2:
        return False
    first, second, *_ = survivors
    identity = played.identities[0]
    for host in played.hosts.values():
        host.do(lambda host=host: host.voter.learn(newest, host.now()))
        host.do(lambda host=host: host.drop(identity))
    first.do(lambda: first.want(identity))
    played.advance(played.now + 20)
    assert identity in first.running
    for name in newest.everybody:
        played.hosts[name].reboot()
    played.blocked = {(first.name, second.name), (second.name, first.name)}
    second.do(lambda: second.voter.take_over([host.name for host in survivors], second.now()))
    second.do(lambda: second.want(identity))
    played.advance(played.now + 20)
    assert identity in second.running
    return True


@pytest.mark.long
def test_a_member_takes_over_from_removed_voters_once_their_leases_are_over():
    assert sum(map(takeover, range(10))) > 2


def test_no_order_of_messages_makes_it_run_twice():
    games = [bag.run(seed) for seed in range(200)]
    assert sum(game.changes for game in games) > 100
    assert sum(max(game.bag.epochs) > 1 for game in games) > 30


@pytest.mark.long
@pytest.mark.parametrize("game", [world.run, bag.run], ids=["world", "bag"])
def test_a_seed_replays_exactly(game):
    def trace(seed: int) -> object:
        played = game(seed)
        if isinstance(played, world.FencingWorld):
            return played.trace.digest()
        return played.last, played.owner, played.changes, played.bag.epochs

    assert trace(7) == trace(7)


@pytest.mark.long
@pytest.mark.parametrize("name", mutants.NAMES)
def test_a_planted_bug_is_caught(name: str):
    assert mutants.hunt(name)
