"""No kind is registered with a part of its behaviour missing."""

import attrs
import pytest

from edgek.agent.wiring.host import Host
from edgek.agent.wiring.registry import CONTROLLERS
from edgek.api.autoscalers import AUTOSCALERS
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.registry import KINDS
from edgek.api.workload import OnNodeLost, Workload
from edgek.host.facts.health import HealthRegistry
from edgek.status.behaviours.registry import BEHAVIOURS, behaviour_of
from edgek.status.printers.describe import all_fields
from tests.support.benches.controllerkit import config, facts

HOST = Host(config(), facts(), HealthRegistry(), lambda: "192.0.2.1")


def gaps(kind, behaviour, controllers=CONTROLLERS):
    needed = {"a Name column": any(c.format == "name" for c in behaviour.columns)}
    # `edgek.autoscaling` and `edgek.storage.replicas` write the statuses of their kinds.
    if kind.status and kind.cls not in (*AUTOSCALERS, VolumeReplica):
        made = controllers[kind.name].build(HOST) if kind.name in controllers else ()
        watched = (kind.cls in c.watches for c in made)
        needed["a controller for its status"] = any(watched)
    if issubclass(kind.cls, Workload):
        needed["ON_NODE_LOST"] = isinstance(getattr(kind.cls, "ON_NODE_LOST", None), OnNodeLost)
        needed["describe"] = behaviour.describe is not all_fields
        needed |= {part: getattr(behaviour, part) for part in ("settled", "why", "dry_run")}
    elif hasattr(getattr(kind.cls(), "spec", None), "template"):
        needed["the base class Workload"] = False
    return [part for part, present in needed.items() if not present]


def test_every_kind_has_exactly_one_behaviour():
    assert sorted(BEHAVIOURS) == sorted(KINDS.by_name)
    assert [behaviour_of(kind).kind for kind in KINDS.kinds] == [kind.cls for kind in KINDS.kinds]


@pytest.mark.parametrize("kind", KINDS.kinds, ids=lambda kind: kind.name)
def test_no_part_is_missing(kind):
    assert gaps(kind, behaviour_of(kind)) == []


def test_a_gap_is_found():
    kind = KINDS.by_name["Deployment"]
    broken = attrs.evolve(behaviour_of(kind), why=None)
    assert gaps(kind, broken, {}) == ["a controller for its status", "why"]
