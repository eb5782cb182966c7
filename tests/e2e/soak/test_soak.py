"""Seeds of the soak test on light hosts, and sabotage that each of its rules must notice."""

from pathlib import Path

import pytest

from tests.simulation.seeds import seeds
from tests.soak import actions, checking, waiting
from tests.soak.owner import APP, RuleBrokenError
from tests.soak.runner import Plan, Result, lacking, new_owner, play
from tests.soak.steps import lifecycle, points

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(lacking()), reason=lacking()),
]


def test_a_short_seed(tmp_path: Path) -> None:
    result = play(Plan(seed=3, steps=3, shape=frozenset({"policy"})), tmp_path / "log")
    assert not result.failure, str(result)


@pytest.mark.parametrize("seed", seeds(4))
def test_a_seed(seed: int, tmp_path: Path) -> None:
    result = play(Plan(seed), tmp_path / "log")
    assert not result.failure, str(result)


@pytest.mark.parametrize(
    ("step", "shape"),
    [
        ("update-twice:crashing", ""),
        ("back-up-bad-version", ""),
        ("empty-folders:backup", "replica"),
        ("try-old-tag", ""),
        ("try-old-tag snapshot undo-restore restore", ""),
        ("retry-after-down", ""),
        ("retry-after-down/later back-up-bad-version", "replica"),
        ("confirm-restore", ""),
    ],
)
def test_going_back_lands_where_the_owner_meant(step: str, shape: str, tmp_path: Path) -> None:
    steps = [actions.parse(word) for word in step.split()]
    plan = Plan(replay=steps, shape=frozenset(shape.split()), strict=True)
    result = play(plan, tmp_path / "log")
    assert not result.failure, str(result)
    assert result.taken == plan.replay


def test_a_damaged_copy_is_told_and_replaced(tmp_path: Path) -> None:
    steps = [actions.parse(word) for word in ("damage-point:truncate", "damage-replica:remove")]
    plan = Plan(replay=steps, shape=frozenset({"replica"}), strict=True)
    result = play(plan, tmp_path / "log")
    assert not result.failure, str(result)
    assert result.taken == plan.replay
    assert (tmp_path / "log").read_text().count("/.edgek/copies/") >= 2, "nothing was damaged"


def test_the_results_of_a_sweep_arrive_despite_a_power_cut(tmp_path: Path) -> None:
    steps = [actions.parse(word) for word in ("sweep", "sweep+cut-power:node1@3.0")]
    plan = Plan(replay=steps, shape=frozenset(), strict=True)
    result = play(plan, tmp_path / "log")
    assert not result.failure, str(result)
    assert result.taken == plan.replay


def test_each_rule_notices_sabotage(tmp_path: Path) -> None:
    with new_owner(Result(Plan(strict=True), frozenset(), tmp_path), print) as owner:

        def sabotage(command: str) -> None:
            owner.must(f"exec {APP} -- {command}")

        def breaks(rule: str) -> None:
            with pytest.raises(RuleBrokenError, match=rule) as caught:
                checking.check(owner, later=False)
            owner.written_off |= caught.value.violation.rows

        sql = "sqlite3 -cmd '.timeout 20000' /data/ledger.db"
        assert waiting.until(lambda: len(owner.client.writes) > 8)
        sabotage(f"{sql} 'delete from entries where number = {owner.client.writes[0].number}'")
        breaks("rule 1, lost")

        sabotage(f"{sql} 'pragma user_version = 9'")
        lifecycle.restart(owner)
        breaks("rule 2, newer-data")

        sabotage("busybox rm /data/.env")
        breaks("rule 3, no-upload")
        checking.check(owner, later=False)

        sabotage("busybox rm /www/cgi-bin/write")
        breaks("rule 4, settled-but-down")

        lifecycle.restart(owner)  # A stop would keep the container, which lacks that program.
        lifecycle.stop(owner)
        owner.must("start -n ledger --all")
        assert waiting.until(lambda: owner.client.answer_since(0))
        breaks("rule 5, not-stopped")

        points.take_point(owner)
        checking.check_points(owner)
        state_dir = Path(owner.hosts.manifests_dir(owner.home)).parent
        (database,) = state_dir.glob("*/.edgek/copies/snapshot-*/*/data/ledger.db")
        database.write_bytes(b"")
        with pytest.raises(RuleBrokenError, match="rule 7, point-changed"):
            checking.check_points(owner)

        first = owner.hosts.usage(owner.home)
        sabotage("busybox fallocate -l 100M /data/leak")
        with pytest.raises(RuleBrokenError, match="rule 6, disk_bytes"):
            checking.check_usage(owner, first, steps=1)
