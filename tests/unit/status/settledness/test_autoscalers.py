"""An autoscaler that oscillates is named, and one that follows real load for a day is not."""

import math
import random

import pytest

from edgek.api.kinds.autoscaler import Autoscaler
from edgek.autoscaling import decision
from edgek.autoscaling.demand import Demand, _tolerated
from edgek.autoscaling.policy import policy_of
from tests.support.benches.controllerkit import deployment_yaml
from tests.support.benches.historykit import HistoryBench
from tests.unit.status.settledness.loops import ALICE, AUTOSCALER, scale, types


@pytest.fixture
def bench():
    b = HistoryBench()
    b.apply(deployment_yaml(replicas=1))
    b.run_all()
    return b


def test_an_autoscaler_that_undoes_its_scale_downs_oscillates(bench):
    bench.apply(AUTOSCALER)
    scale(bench, [("", n) for n in (4, 1, 5, 2, 6)], pause_s=20)
    assert not bench.findings()
    scale(bench, [("", 1), ("", 3)], pause_s=20)
    assert sorted(types(bench)) == [
        (kind, "AutoscalerOscillation") for kind in ("Autoscaler", "Deployment")
    ]
    assert bench.findings()[0][1].writers == ("Autoscaler web",)
    bench.apply(AUTOSCALER + "  scaleDown: {stabilization: 10m}\n")
    assert not bench.findings()


def test_a_person_who_fights_an_autoscaler_is_named_with_it(bench):
    bench.apply(AUTOSCALER)
    scale(bench, [(ALICE, 8), ("", 2), (ALICE, 8), ("", 3), (ALICE, 8)])
    assert types(bench) == [("Deployment", "FieldFight")]
    assert bench.findings()[0][1].writers == ("alice with edgek scale", "Autoscaler web")


def follow(bench, load, seconds):
    """Run the real decision on `load(now, replicas)`. Returns its steps, and the first finding."""
    bench.apply(AUTOSCALER)
    policy = policy_of(bench.snapshot.get(Autoscaler, "default", "web"))
    history, steps, key = decision.begin(1, 0), 0, bench.deployment().key
    for now in range(0, seconds, 2):
        current = history.replicas
        exact = load(now, current)
        asked = Demand(current if _tolerated(exact, current, policy) else math.ceil(exact), "")
        made, history = decision.decide(policy, [asked], current, current, history, now)
        if made.replicas != current:
            history, steps = decision.scaled(history, made.replicas, now), steps + 1
            bench.move_to(now)
            bench.scale("web", made.replicas)
            if found := list(bench.snapshot.history.findings(key, bench.now)):
                return steps, found[0]
    return steps, None


@pytest.mark.parametrize("seed", range(3))
def test_a_day_of_noisy_load_with_bursts_raises_no_alarm(bench, seed):
    rng, noise = random.Random(seed), 0.0

    def load(now, _):
        nonlocal noise
        noise = 0.9 * noise + rng.gauss(0, 0.03)
        burst = 3 if now % 900 < 120 else 1
        return (3.5 - 3 * math.cos(2 * math.pi * now / 86400)) * (1 + noise) * burst

    steps, finding = follow(bench, load, 86400)
    assert finding is None
    assert steps > 200


@pytest.mark.parametrize("enough", [2, 6])
def test_a_sensor_that_its_own_scaling_misleads_is_found_by_the_third_cycle(bench, enough):
    steps, finding = follow(bench, lambda _, replicas: 1 if replicas >= enough else enough, 3600)
    assert (steps, finding.type) == (7, "AutoscalerOscillation")
