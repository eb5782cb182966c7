"""Autoscalers and HorizontalPodAutoscalers. The steps write the status as their loop does."""

import json
from functools import partial

from attrs import evolve

from edgek.api.autoscalers import AUTOSCALERS
from edgek.api.kinds.autoscaler import PAUSED
from edgek.autoscaling import status
from edgek.autoscaling.decision import Decision
from edgek.autoscaling.demand import Demand
from edgek.autoscaling.policy import policy_of
from edgek.controllers.runtime.writes import put_status
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied

QUEUE = {"queueDepth": {"redis": {"service": "redis", "list": "jobs"}, "perReplica": 16}}
METRIC = {"metric": {"gauge": {"name": "jobs", "port": 9100}, "perReplica": 1}}
CONNECTIONS = {"openConnections": {"service": "web", "perReplica": 1}}
REFUSED = "Redis at Service redis (10.42.0.3:6379): the login was refused; check password"
NO_ENDPOINT = "Service redis has no ready endpoint"
HPA = "HorizontalPodAutoscaler"


def manifest(version, kind, name, spec, **meta):
    meta = {"name": name, **meta}
    return json.dumps({"apiVersion": version, "kind": kind, "metadata": meta, "spec": spec})


def workload(name, kind="Deployment", replicas=1, image="app:1", **pod):
    labels, pod = {"app": name}, {"containers": [{"name": "c", "image": image}], **pod}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    return manifest("apps/v1", kind, name, spec)


def service(name):
    return manifest("v1", "Service", name, {"selector": {"app": name}, "ports": [{"port": 6379}]})


redis = partial(workload, "redis", "StatefulSet")


def scaler(kind="Autoscaler", name="web", target="web", paused="", **spec):
    target, spec = {"kind": "Deployment", "name": target}, {"maxReplicas": 4, **spec}
    meta = {"annotations": {PAUSED: paused}} if paused else {}
    if kind == HPA:
        return manifest("autoscaling/v2", kind, name, {"scaleTargetRef": target, **spec}, **meta)
    spec = {"target": target, "sensors": [QUEUE], **spec}
    return manifest("edgek.dev/v1", kind, name, spec, **meta)


def reports(*demands, current=1, limit="", overloaded=False, refusal=None):
    """A step in which every loop has made these demands. By default, all sensors are well."""

    def step(cluster):
        for each in (a for cls in AUTOSCALERS for a in cluster.snapshot.list(cls)):
            policy = policy_of(each)
            made = demands or [Demand(1, "")] * len(policy.sources)
            limited = status.limited(Decision(current, 1, 0, "maxReplicas is 4", limit))
            conditions = [status.able(refusal), status.active(policy, made, current)]
            conditions.append(status.overloaded(policy) if overloaded else limited)
            new = status.with_conditions(each.status, conditions, cluster.now)
            new = evolve(
                new, observed_generation=each.metadata.generation, current_replicas=current
            )
            cluster.commit(*put_status(each, new))

    return step


def fails(*texts):
    facts = {
        NO_ENDPOINT: {"service": "redis", "cause": "NoEndpoint"},
        REFUSED: {"service": "redis"},
    }
    return reports(*(Demand(None, text, failed=True, facts=facts.get(text, {})) for text in texts))


def fails_at_newest_pod(cluster):
    facts = {"pod": cluster.live()[-1].metadata.name}
    reports(Demand(None, "refused", failed=True, facts=facts))(cluster)


def steps(*each):
    return lambda cluster: [step(cluster) for step in each]


def waits(seconds):
    return lambda cluster: cluster.advance(seconds)


def begins(*manifests):
    """The controllers act on the manifests, but no pod starts or stops."""
    return steps(lambda cluster: cluster.apply(*manifests), waits(1))


def stops_pods(cluster):
    cluster.finish_deletions()
    cluster.settle()


def healthy(*more, kind="Autoscaler", **spec):
    every = (workload("web"), redis(), service("redis"), scaler(kind, **spec), *more)
    return steps(applied(*every, wait_s=60), reports())


def of_both(kind, target, sensors):
    case = partial(Case, kind=kind, healthy=healthy(kind=kind))
    return (
        case(
            field=target, when="The target does not exist, or another workload manages it.",
            broken=applied(scaler(kind, target="wbe")), words="does not exist",
            remedy="create the target", mended=steps(applied(workload("wbe")), reports()),
        ),
        case(
            field=target, when="The target has a second autoscaler. The newer one is the cause.",
            broken=applied(scaler(name="again")), words="also scales", causes=("Autoscaler",),
            remedy="edgek delete autoscaler/again",
            mended=lambda cluster: cluster.delete(AUTOSCALERS[0], "again"),
        ),
        case(
            field=target, when="The replicas cannot be written.", words="disk is full",
            broken=reports(refusal=("FailedUpdateScale", "the disk is full")), mended=reports(),
        ),
        case(
            field="`maxReplicas`", words="held at its maximum of 4", remedy="raise maxReplicas",
            when="It is held there well over its target.",
            broken=reports(current=4, overloaded=True), mended=reports(),
        ),
        case(
            field="`maxReplicas`", when="A burst reaches it, or it equals `minReplicas`.",
            broken=reports(current=4, limit="TooManyReplicas"), state="Settled", words="for more",
        ),
        case(
            field=sensors, when="A sensor fails, as with a wrong name or a missing request.",
            broken=fails("utilization needs a cpu request"), words="needs a cpu request",
            remedy="edgek edit", mended=reports(),
        ),
        case(
            field=sensors, when="A reading has been missing or partial for 10 minutes.",
            broken=steps(
                begins(workload("web", replicas=0)), stops_pods,
                begins(workload("web", nodeSelector={"no": "node"})),
                reports(Demand(None, "no pod is ready", lacks_pods=True)), waits(601),
            ),
            words="no pod is ready", causes=("Deployment",),
        ),
        case(
            field="its pause", when="It is paused, even if a sensor fails.", state="Settled",
            broken=steps(applied(scaler(kind, paused="true")), fails("refused")),
            words="edgek rollout resume",
        ),
    )  # fmt: skip


queue = partial(Case, kind="Autoscaler", field="`sensors`", healthy=healthy(), words=NO_ENDPOINT)
restart = partial(
    queue, state="Settling",
    when="What a sensor reads is being restarted, or has been ready for less than 15 s.",
)  # fmt: skip
down = partial(queue, when="What a sensor reads is down. If that is Unsettled, it is the cause.")
terminates = steps(begins(redis(image="app:2")), fails(NO_ENDPOINT))
breaks = steps(begins(redis(nodeSelector={"no": "node"})), stops_pods)
BOTH = ("Service", "StatefulSet")

CASES = (
    *of_both("Autoscaler", "`target`", "`sensors`"),
    *of_both(HPA, "`scaleTargetRef`", "`metrics`"),
    restart(broken=terminates, causes=BOTH, mended=steps(applied(), reports())),
    restart(broken=steps(terminates, stops_pods), causes=BOTH),
    restart(broken=steps(terminates, applied(wait_s=5)), causes=("Service",)),
    restart(
        healthy=healthy(sensors=[METRIC]), words="refused",
        broken=steps(
            applied(workload("web", image="app:2")),
            fails_at_newest_pod,
        ),
    ),
    down(broken=steps(breaks, fails(NO_ENDPOINT)), causes=BOTH),
    down(
        broken=steps(applied(redis(replicas=0)), fails(NO_ENDPOINT)), causes=("Service",),
        remedy="edgek why service/redis", mended=steps(applied(redis()), reports()),
    ),
    down(
        healthy=healthy(service("web"), sensors=[CONNECTIONS]), words="no answer", causes=("Node",),
        broken=steps(
            lambda cluster: cluster.away("n3"),
            reports(Demand(1, "", partial="no answer from n3", facts={"silent": "n3"})), waits(601),
        ),
    ),
    *(
        queue(when="A sensor fails, as with a wrong name or a missing request.", **how)
        for how in (
            {"broken": fails(REFUSED), "words": "login was refused"},
            {  # The restart of one server does not excuse another sensor.
                "healthy": healthy(sensors=[QUEUE, CONNECTIONS]), "words": "no Service web",
                "broken": steps(begins(redis(image="app:2")),
                                fails(NO_ENDPOINT, "there is no Service web")),
            },
        )
    ),
    Case(
        kind="Autoscaler", field="`minReplicas`", state=WARNING, words="nothing can wake",
        when="It is 0, and no queue, schedule or Service can wake the workload.",
        healthy=healthy(sensors=[METRIC]), remedy="give it a Service",
        broken=steps(applied(scaler(sensors=[METRIC], minReplicas=0)), reports()),
        mended=applied(service("web")),
    ),
    Case(
        kind=HPA, field="`minReplicas`", when="The target was scaled to zero, which turns it off.",
        healthy=healthy(kind=HPA), state="Settled", words="scaling is off",
        broken=steps(applied(workload("web", replicas=0)), reports(current=0)),
    ),
)  # fmt: skip
