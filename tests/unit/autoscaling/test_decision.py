"""The decision: arithmetic, scaling policies, and latency against a queueing model."""

import random
from itertools import pairwise

import pytest

from edgek.api import manifest
from edgek.autoscaling import decision
from edgek.autoscaling.demand import Demand, Sample, demand
from edgek.autoscaling.policy import policy_of


def policy(spec, head="apiVersion: edgek.dev/v1, kind: Autoscaler", target="target"):
    spec = f"{target}: {{kind: Deployment, name: a}}, maxReplicas: 100, {spec}"
    text = f"---\n{{{head}, metadata: {{name: a}}, spec: {{{spec}}}}}"
    return policy_of(manifest.load(text.encode())[0].obj)


@pytest.mark.parametrize(
    ("depth", "current", "asks"),
    [(160, 0, 10), (160, 9, 10), (160, 11, 10), (161, 0, 11), (165, 10, 10), (1, 0, 1), (0, 1, 0)],
)
def test_a_queue_asks_for_its_exact_share(depth, current, asks):
    p = policy("sensors: [{queueDepth: {redis: {service: r, list: a}, perReplica: 16}}]")
    assert demand(p, p.sources[0], Sample(0, depth), current, (), None, 0).replicas == asks


def course(p, current, asks, partial=""):
    history, seen = decision.begin(current, 0), []
    for now, ask in enumerate(asks):
        asked = [Demand(ask, "", partial=partial)]
        made, history = decision.decide(p, asked, current, current, history, now)
        if made.replicas != current:
            current, history = made.replicas, decision.scaled(history, made.replicas, now)
            seen.append((now, current))
    return seen


def test_behavior_limits_the_rate_and_a_partial_reading_only_scales_up():
    hpa = ("apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler", "scaleTargetRef")
    plain = policy("minReplicas: 1", *hpa)
    assert course(plain, 1, [30] * 60) == [(0, 5), (15, 10), (30, 20), (45, 30)]
    assert course(plain, 9, [0] * 400) == [(300, 1)]
    assert course(plain, 2, [4] + [1] * 400, partial="a node") == [(0, 4)]
    limits = (
        "[{type: Pods, value: 1, periodSeconds: 9}, {type: Percent, value: 50, periodSeconds: 9}]"
    )
    down = f"{{stabilizationWindowSeconds: 5, selectPolicy: Min, policies: {limits}}}"
    slow = policy(f"behavior: {{scaleDown: {down}, scaleUp: {{selectPolicy: Disabled}}}}", *hpa)
    assert course(slow, 8, [2] * 20 + [50] * 20) == [(5, 7), (14, 6)]


def simulate(seed, service_s, start, rate_at, seconds):
    """Pods take 5 s to start and serve one request at a time. A reading covers 10 s."""
    rng = random.Random(seed)
    p = policy("sensors: [{responseLatency: {ingress: a, below: 200ms}}]")
    pods, history, last = [0.0] * start, decision.begin(start, 0), None  # when each is free
    ready_at, done, trace, arrival = [0.0] * start, {}, [], 0.0
    for now in range(1, seconds):
        while arrival < now:
            pod = min(range(len(pods)), key=pods.__getitem__)
            if pods[pod] >= now:
                break  # The request waits for whichever pod is free first.
            pods[pod] = max(pods[pod], arrival) + rng.expovariate(1 / service_s)
            done.setdefault(int(pods[pod]), []).append(pods[pod] - arrival)
            arrival += rng.expovariate(rate_at(arrival))
        window = sorted(t for second in range(now - 10, now) for t in done.get(second, ()))
        p90 = window[int(len(window) * 0.9)]
        sample, current = Sample(now, p90, rate=len(window) / min(now, 10)), len(pods)
        ready = [t for t in ready_at if t <= now]
        last = demand(p, p.sources[0], sample, current, ready, last, now)
        made, history = decision.decide(p, [last], current, len(ready), history, now)
        if made.replicas != current:
            history = decision.scaled(history, made.replicas, now)
            new = [now + 5.0] * (made.replicas - current)
            pods, ready_at = (pods + new)[: made.replicas], (ready_at + new)[: made.replicas]
        trace.append((p90, made.replicas))
    return trace


def reversals(trace):
    steps = [b[1] > a[1] for a, b in pairwise(trace) if a[1] != b[1]]
    return sum(a != b for a, b in pairwise(steps))


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(("service_s", "start", "rate"), [(0.02, 2, 50), (0.04, 4, 55)])
def test_latency_recovers_when_load_triples(seed, service_s, start, rate):
    trace = simulate(seed, service_s, start, lambda t: rate * (3 if t > 40 else 1), 700)
    assert max(p90 for p90, _ in trace[40:70]) > 0.2
    assert max(p90 for p90, _ in trace[70:]) <= 0.2
    assert reversals(trace) <= 1
    assert trace[-1][1] <= 4 * start


@pytest.mark.parametrize("seed", range(3))
def test_latency_does_not_saw_under_steady_load(seed):
    trace = simulate(seed, 0.04, 12, lambda t: 60, 1800)
    assert len({replicas for _, replicas in trace[900:]}) == 1
    assert trace[-1][1] <= 6
