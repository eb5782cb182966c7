"""Whom a node short of memory or processes sends away first."""

from __future__ import annotations

import pytest
from attrs import evolve

from edgek.host.facts.health import MEMORY, PIDS, Shortage
from edgek.host.facts.usage import Sample
from edgek.pods.eviction.ranking import by_memory, by_processes, choose
from tests.support.pods.podman_rig import make_pod

MIB = 1 << 20


def pods(**asked: int):
    """name -> a pod that asked for so many MiB (0: for nothing)."""
    return [
        make_pod(name, container={"resources": {"requests": {"memory": f"{n}Mi"}}} if n else {})
        for name, n in asked.items()
    ]


def found(processes: int = 1, **used: int):
    return {
        f"uid-of-{name}-0000": {"main": Sample(0.0, n * MIB, processes=processes)}
        for name, n in used.items()
    }


def names(ranked):
    return [pod.metadata.name for pod in ranked]


def test_first_who_uses_more_than_it_asked_for():
    some = pods(modest=100, greedy=10, besteffort=0, idle=10)
    uses = found(modest=90, greedy=50, besteffort=30, idle=0)
    assert names(by_memory(some, uses, lambda _: 0)) == ["greedy", "besteffort", "modest"]


def test_then_the_lowest_priority_and_never_the_systems():
    some = pods(low=10, high=10, system=10)
    uses = found(low=20, high=500, system=900)
    values = {"low": 0, "high": 1000, "system": 2_000_000_000}
    ranked = by_memory(some, uses, lambda pod: values[pod.metadata.name])
    assert names(ranked) == ["low", "high"]


def test_processes_by_priority_and_number():
    some = pods(a=1, b=1)
    uses = found(processes=3, a=900) | found(processes=4000, b=1)
    assert names(by_processes(some, uses, lambda _: 0)) == ["b", "a"]


def test_who_has_ended_gives_nothing_back():
    (pod,) = pods(a=1)
    ended = evolve(pod, status=evolve(pod.status, phase="Failed"))
    assert by_memory([ended], found(a=900), lambda _: 0) == []


def chosen(shortage, some, uses, *, movable=(), spared=()):
    pod = choose(
        shortage,
        some,
        uses,
        lambda _: 0,
        can_move=lambda pod: pod.metadata.name in movable,
        is_spared=lambda pod: pod.metadata.name in spared,
    )
    return pod and pod.metadata.name


@pytest.mark.parametrize(
    ("left", "used", "swap", "requested", "evicted"),
    [
        (20, 980, 0, 0, "large"),
        (90, 910, 0, 0, None),  # It can run like that for years.
        (20, 980, 500, 0, None),
        (20, 1900, 0, 0, None),  # Something outside the pods has more.
        (20, 980, 0, 700, None),
    ],
)
def test_a_pod_that_cannot_move_goes_only_if_it_is_the_cause(left, used, swap, requested, evicted):
    shortage = Shortage(MEMORY, 100 * MIB, left * MIB, used * MIB, swap * MIB)
    some, uses = pods(small=0, large=requested), found(small=200, large=600)
    assert chosen(shortage, some, uses) == evicted
    assert chosen(shortage, some, uses, spared=["large"]) is None


def test_a_pod_that_can_move_goes_if_that_frees_something():
    shortage = Shortage(MEMORY, 100 * MIB, 90 * MIB, 2000 * MIB)
    some, uses = pods(tiny=0, web=0, db=0), found(tiny=1, web=50, db=300)
    assert chosen(shortage, some, uses, movable=["tiny", "web"]) == "web"
    assert chosen(shortage, some, uses, movable=["tiny"]) is None


def test_the_same_holds_for_process_ids():
    some, uses = pods(a=0, b=0), found(processes=3, a=1) | found(processes=2000, b=1)
    assert chosen(Shortage(PIDS, 500, 10, 2500), some, uses) == "b"
    assert chosen(Shortage(PIDS, 500, 10, 30_000), some, uses, movable=["a"]) is None
