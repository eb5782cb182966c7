"""Which backups `edgek node add --replace` restores, and which claims may get their data."""

import pytest

from edgek.client.failure import Failure
from edgek.procedures.replace import backups, copies


def backup(name, hour, claims=("db",), **more):
    taken = {"takenAt": f"2026-06-01T{hour:02}:00:00Z", "claims": claims}
    flawless = {"foreign": False, "partial": False, "problem": ""}
    return {"name": name, "store": "backup", **flawless, **taken, **more}


def names(*points):
    return [point["name"] for point in backups.in_history({"otherItems": points})]


def test_only_this_clusters_backups_count():
    others = backup("theirs", 2, foreign=True), backup("replica", 3, store="replica")
    assert names(backup("own", 1), *others) == ["own"]


def test_a_backup_that_was_taken_back_counts_only_if_there_is_no_other():
    taken_back = backup("undone", 2, standing="TakenBack")
    assert copies.newest([backup("own", 1), taken_back], ["db"])["db"]["name"] == "own"
    assert copies.newest([taken_back], ["db"])["db"]["name"] == "undone"


@pytest.fixture
def restore(monkeypatch):
    """Restore the lost claims, where the agent plans to replace `planned` in each backup."""

    def run(lost, planned, begun):
        history = {"otherItems": [backup("old", 1), backup("new", 2)], "unread": []}
        answers = {
            "history": lambda *_: history,
            "plan_restore": lambda _client, _project, point, node: {"point": point, **planned},
            "begin_restore": lambda _client, plan, *_, path: begun.append(plan["point"]),
        }
        for name, answer in answers.items():
            monkeypatch.setattr(backups.projects, name, answer)
        monkeypatch.setattr(backups, "_node_of_the_rest", lambda *_: "attic")
        monkeypatch.setattr(backups, "step", lambda *_: None)
        backups.restore(None, "shop", lost, "attic", "", None)

    return run


def test_a_claim_without_a_backup_is_named_after_the_others_got_the_newest(restore):
    begun = []
    with pytest.raises(Failure, match="only on the old host") as failure:
        restore(["db", "logs"], {"lostNodes": ["cellar"], "claims": [{"name": "db"}]}, begun)
    assert begun == ["new"]
    assert "edgek volume recover shop/logs" in failure.value.hint


@pytest.mark.parametrize(
    ("planned", "why"),
    [
        ({"claims": [{"name": "db"}]}, "has not found that the data is lost"),
        ({"lostNodes": ["cellar"], "claims": [{"name": "photos"}]}, "a backup would replace it"),
    ],
)
def test_a_backup_replaces_no_data_that_has_survived(restore, planned, why):
    begun = []
    with pytest.raises(Failure, match=why):
        restore(["db"], planned, begun)
    assert not begun
