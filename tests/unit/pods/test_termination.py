"""How a container is ended: hook, signal, SIGKILL, within one grace period."""

from __future__ import annotations

import pytest
from attrs import evolve

from edgek.host.runtime.model import (
    ContainerKind,
    Hook,
    ObservedContainer,
    Phase,
    PlanInputs,
    RunPreStop,
    Signal,
    Stopping,
)
from edgek.pods.plan_builder import PlanBuilder
from edgek.pods.termination import LAST_CHANCE_S, end
from tests.support.pods.podman_rig import make_pod

C = ObservedContainer(id="c0", name="main", kind=ContainerKind.APP, attempt=0, phase=Phase.RUNNING)
PLAIN = make_pod()
HOOKED = make_pod(container={"lifecycle": {"preStop": {"exec": {"command": ["bye"]}}}})
TERM, KILL = Signal("main", "c0", "why"), Signal("main", "c0", "why", kill=True)


def step(pod, now, *, grace=30.0, not_before=0.0, deleting_since=100.0, **stopping):
    """(what is done now, when to look again)."""
    known = {"c0": Stopping(since=100.0, reason="why", **stopping)} if stopping else {}
    draft = PlanBuilder(pod, PlanInputs(now=now, stopping=known, deleting_since=deleting_since))
    end(draft, C, "why", grace, not_before)
    return draft.actions, draft.wakes


def test_without_a_hook_the_signal_comes_first():
    assert step(PLAIN, 100.0) == ([TERM], [])
    assert step(PLAIN, 100.0, not_before=101.0) == ([], [101.0])
    assert step(PLAIN, 100.0, grace=0.0) == ([KILL], [])


def test_the_hook_begins_at_once_whatever_holds_the_signal_back():
    assert step(HOOKED, 100.0, not_before=105.0) == ([RunPreStop("main", "c0", "why", 30.0)], [])
    assert step(HOOKED, 100.0, grace=0.0) == ([KILL], []), "no time for a hook"


def test_the_signal_waits_for_the_hook_and_its_turn_but_not_beyond_the_grace():
    assert step(HOOKED, 110.0, pre_stop=Hook.DUE) == ([], [130.0])
    assert step(HOOKED, 130.0, pre_stop=Hook.DUE) == ([TERM], [])
    assert step(HOOKED, 110.0, pre_stop=Hook.DONE) == ([TERM], [])
    assert step(HOOKED, 110.0, pre_stop=Hook.DONE, not_before=112.0) == ([], [112.0])
    assert step(HOOKED, 130.0, pre_stop=Hook.DONE, not_before=float("inf")) == ([TERM], [])


@pytest.mark.parametrize(
    ("late_s", "killed_at"), [(0.0, 130.0), (10.0, 130.0), (30.0, 130.0 + LAST_CHANCE_S)]
)
def test_what_the_hook_took_is_gone_from_the_grace_but_for_a_last_chance(late_s, killed_at):
    assert step(HOOKED, killed_at - 0.1, late_s=late_s) == ([], [killed_at])
    assert step(HOOKED, killed_at, late_s=late_s) == ([KILL], [])
    assert step(HOOKED, 999.0, late_s=late_s, killed=True) == ([], []), "once is enough"


def test_an_agent_that_was_away_goes_on_with_the_grace_where_it_stood():
    known = {"c0": Stopping(since=120.0, reason="why", pre_stop=Hook.DUE)}
    draft = PlanBuilder(HOOKED, PlanInputs(now=121.0, stopping=known, deleting_since=95.0))
    end(draft, C, "why", 30.0, 0.0)
    assert draft.wakes == [125.0]


def test_a_deletion_that_is_forced_later_kills_at_once():
    assert step(HOOKED, 101.0, grace=0.0, pre_stop=Hook.DUE) == ([KILL], [])
    assert step(PLAIN, 101.0, grace=0.0, late_s=0.5) == ([KILL], [])


def test_a_pod_that_is_known_by_labels_only_has_no_hook():
    bare = evolve(HOOKED, spec=evolve(HOOKED.spec, containers=()))
    assert step(bare, 100.0) == ([TERM], [])
