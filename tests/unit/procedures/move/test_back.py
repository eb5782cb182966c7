"""How `edgek project move --back` goes on after one project's failure."""

from types import SimpleNamespace

import pytest

from edgek.client.failure import INTERRUPTED, Failure
from edgek.procedures.move import back


def run(monkeypatch, failure, tried):
    def move(_client, plan, *_):
        tried.append(plan.answer["project"])
        raise failure

    monkeypatch.setattr(back.running, "run", move)
    moves = [SimpleNamespace(answer={"project": name}) for name in ("blog", "shop")]
    return back.run(None, back.MoveBackPlan("cellar", moves, {}), SimpleNamespace(say=print), None)


def test_a_failure_holds_up_no_other_project_and_fails_the_command(monkeypatch):
    tried = []
    result = run(monkeypatch, Failure("the disk is full"), tried)
    assert tried == ["blog", "shop"]
    with pytest.raises(Failure, match="blog: the disk is full"):
        result.require_done()


@pytest.mark.parametrize("how", [{"code": INTERRUPTED}, {"reason": "Timeout"}])
def test_no_further_move_begins_after_ctrl_c_or_the_timeout(monkeypatch, how):
    tried = []
    with pytest.raises(Failure, match="the agents go on"):
        run(monkeypatch, Failure("the agents go on", **how), tried)
    assert tried == ["blog"]


def test_a_repeated_command_names_a_service_that_is_still_down(monkeypatch):
    down = {"workload": "deployment/web", "service": "web", "reason": "it waits", "failing": False}
    state = {"displaced": [], "hasReturned": True}
    monkeypatch.setattr(back.failovers, "progress", lambda *_: state)
    monkeypatch.setattr(back.projects, "listed", lambda _: [{"name": "blog"}, {"name": "far"}])
    monkeypatch.setattr(back.projects, "readiness", lambda *_: {"unready": [down]})
    meta = {"annotations": {back.NODE: "cellar", back.EPOCH: "3"}}
    volume = {"metadata": meta, "spec": {"claimRef": {"namespace": "blog"}}}
    client = SimpleNamespace(get=lambda _: {"items": [volume]})
    (line,) = back.plan(None, client, "cellar", "", "", None).lines()
    assert line.startswith("blog stays where it is: it is on cellar, but it is not ready")
    meta["annotations"][back.EPOCH] = "1"  # This project has never left.
    assert not back.plan(None, client, "cellar", "", "", None).problems
