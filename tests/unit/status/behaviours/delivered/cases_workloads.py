"""Pods and what owns them."""

import json

from attrs import evolve

from edgek.api.core import Node
from edgek.api.kinds.job import Job
from edgek.api.kinds.pod import DEVICES_ATTACHED, DEVICES_CURRENT, VOLUMES_KEPT
from edgek.api.machinery import times
from edgek.api.meta import Condition
from edgek.api.pod import (
    DEVICES_ACCESSIBLE,
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    Pod,
)
from edgek.controllers.runtime.writes import put_status
from edgek.host.runtime.model import ProbeFacts
from edgek.pods.reporting.status import probes_condition
from tests.support.objects import jobkit
from tests.support.objects.quotakit import quota
from tests.support.objects.storagekit import manifest, on, report
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied, later, steps

SERIAL = "edgek.dev/serial"
WEB = {"app": "web"}
STARTS = "It is starting, or was ready less than 30 s ago."


def pod_spec(spec=None, **container):
    return {"containers": [{"name": "c", "image": "img:1", **container}], **(spec or {})}


def pod(spec=None, **container):
    return manifest("Pod", "web", spec=pod_spec(spec, **container))


def dependent():
    meta = {"annotations": {"edgek.dev/depends-on": "c:db=healthy"}}
    return manifest("Pod", "web", meta=meta, spec=pod_spec())


def workload(kind, replicas=2, name="web", **spec):
    template = {"metadata": {"labels": WEB}, "spec": pod_spec(spec)}
    whole = {"selector": {"matchLabels": WEB}, "template": template}
    whole |= {} if kind == "DaemonSet" else {"replicas": replicas}
    if kind == "ReplicationController":
        return manifest(kind, name, spec=whole | {"selector": WEB})
    return manifest(kind, name, "apps/v1", spec=whole)


def waits(reason, message="", *, ended=None, **facts):
    """The container of the first pod waits. If it has `ended` for a reason, it did so 3 times."""

    def step(cluster):
        at = times.from_epoch(cluster.now)
        last = ContainerStateTerminated(exit_code=1, reason=ended, started_at=at, finished_at=at)
        container = ContainerStatus(
            name="c",
            state=ContainerState(
                waiting=ContainerStateWaiting(reason=reason, message=message, facts=facts)
            ),
            last_state=ContainerState(terminated=last if ended else None),
            restart_count=3 if ended else 0,
        )
        cluster._status(jobkit.active(cluster)[0], ready=False, container_statuses=(container,))
        cluster.settle()

    return step


def lacks(reason, kind, name):
    message = f'{kind} "{name}" not found'
    return waits(reason, message, cause="MissingObject", kind=kind, name=name)


def runs(cluster, ready=True):
    cluster.run_pod(jobkit.active(cluster)[0], ready=ready)
    cluster.serve()


def turns_unready(ran_s):
    """The first pod turns unready when its container has run for so long."""

    def step(cluster):
        running = ContainerStateRunning(started_at=times.from_epoch(cluster.now))
        container = ContainerStatus(name="c", state=ContainerState(running=running), started=True)
        later(ran_s)(cluster)
        cluster._status(jobkit.active(cluster)[0], ready=False, container_statuses=(container,))

    return step


def gets_404(*, rejected):
    facts = ProbeFacts(ready=False, failing="readiness probe fails with '404'", rejected=rejected)
    return steps(turns_unready(ran_s=2), condition(probes_condition({"c": facts})))


def exits(code):
    return lambda cluster: jobkit.end(cluster, jobkit.active(cluster)[0], code)


def condition(new):
    def step(cluster):
        first = cluster.pods()[0]
        status = evolve(first.status, conditions=(*first.status.conditions, new))
        cluster.commit(*put_status(first, status))

    return step


def with_devices(count):
    def step(cluster):
        have = cluster.doc(Node, "n2", "")["status"]["allocatable"]
        report(cluster, "n2", allocatable=have | {SERIAL: str(count)})

    return step


def deleted(cls):
    return steps(lambda cluster: cluster.delete(cls, "web"), applied())


def of_pod(field, when, broken, words, remedy="", **more):
    more = {"healthy": applied(pod()), **more}
    return Case(
        kind="Pod", field=field, when=when, broken=broken, words=words, remedy=remedy, **more
    )


def of_workload(kind):
    field = "`template`" if kind == "DaemonSet" else "`replicas`"
    when = "One of its pods is Unsettled, or admission refuses one."
    yield Case(
        kind=kind, field=field, when=when, healthy=applied(workload(kind)),
        broken=waits("ErrImagePull"), mended=runs,
        words="ErrImagePull", remedy=f"edgek edit {kind.lower()}/web",
    )  # fmt: skip
    yield Case(
        kind=kind, field=field, when=when, healthy=applied(json.dumps(quota({"pods": 1}))),
        broken=applied(workload(kind)), mended=applied(json.dumps(quota({"pods": 3}))),
        words="exceeded quota", remedy="edgek edit resourcequota/q",
    )  # fmt: skip


def labelled(**values):
    """Set the label `zone` of nodes."""

    def step(cluster):
        for name, value in values.items():
            cluster.edit(Node, name, lambda d, v=value: d["metadata"]["labels"].update(zone=v), "")

    return step


def delete_first_pod(cluster):
    cluster.delete(Pod, cluster.pods()[0].metadata.name)
    cluster.serve()


def of_placement(kind):
    own = {"topologyKey": "zone", "labelSelector": {"matchLabels": WEB}}
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [own]}}
    spread = [{**own, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]
    field, when = "`nodeSelector`, `affinity`", "A required rule no longer holds where a pod runs."
    yield Case(
        kind=kind, field=field, when=when, words="against its nodeSelector",
        healthy=steps(labelled(n2="a"), applied(workload(kind, 1, nodeSelector={"zone": "a"}))),
        broken=labelled(n2="b", n3="a"), remedy="edgek delete pod", mended=delete_first_pod,
    )  # fmt: skip
    yield Case(
        kind=kind, field=field, when=when, words="against its pod anti-affinity",
        healthy=steps(labelled(n1="a", n2="b", n3="c"), applied(workload(kind, 3, affinity=apart))),
        broken=labelled(n2="a"), mended=labelled(n2="b"),
    )  # fmt: skip

    def skewed(**spec):
        spec["topologySpreadConstraints"] = spread
        return {
            "kind": kind, "field": "`topologySpreadConstraints`", "words": "not spread over zone",
            "healthy": steps(labelled(n1="a"), applied(workload(kind, **spec))),
            "broken": labelled(n2="b"),
        }  # fmt: skip

    yield Case(
        **skewed(volumes=[{"name": "v", "emptyDir": {}}]),
        when="A `DoNotSchedule` constraint no longer holds, and edgek cannot move a pod.",
        remedy="edgek delete pod",
        mended=delete_first_pod,
    )
    if kind == "Deployment":
        moved = steps(applied(wait_s=60), applied(wait_s=60))
        yield Case(**skewed(), when="edgek is restoring it.", state="Settling", mended=moved)


CRASHES = "A container keeps crashing, runs out of memory, or has failed for good."
LACKS = "A ConfigMap, Secret, key, host path, ServiceAccount or RuntimeClass is missing."
NO_NODE = "No node can take it, or its node is unreachable."
CRON = json.dumps(jobkit.cron_doc("0 * * * *", "web", {"backoffLimit": 0}))
CRON_WITH_SECRET = CRON.replace('"image":', '"envFrom": [{"secretRef": {"name": "db"}}], "image":')
NEXT_RUN = steps(applied(wait_s=3600), applied())
RUN_FAILS = "Its last run has failed, or the current one is Unsettled."
CASES = (
    of_pod("`image`", "It cannot be pulled or copied.", waits("ImagePullBackOff"),
           "ImagePullBackOff", "edgek image push", mended=runs,
           healthy=applied(pod(image="localhost/web:1"))),
    of_pod("`command`", CRASHES, waits("CrashLoopBackOff", ended="Error"), "3 restarts",
           "edgek logs web -c c --previous"),
    of_pod("`command`", CRASHES, waits("CrashLoopBackOff", ended="OOMKilled"), "OOMKilled",
           "raise its memory limit"),
    of_pod("`command`", CRASHES, exits(1), "failed", "edgek delete pod/web", mended=deleted(Pod)),
    of_pod("`env`, `volumes`", LACKS,
           lacks("CreateContainerConfigError", "secret", "db"), 'secret "db"',
           "create the secret db in the namespace default", mended=runs),
    of_pod("`env`, `volumes`", LACKS,
           waits("CreateContainerConfigError", "couldn't find key url in ConfigMap default/db",
                 cause="MissingKey", kind="ConfigMap", name="db", key="url"),
           "key url", "edgek edit configmap/db"),
    of_pod("`env`, `volumes`", LACKS,
           steps(lacks("ContainerCreating", "configmap", "site"), later(30)),
           'configmap "site"', "create the configmap site", mended=runs),
    of_pod("`env`, `volumes`", "It has been missing for less than 30 s.",
           steps(lacks("ContainerCreating", "RuntimeClass", "kata"), later(29)),
           "RuntimeClass", state="Settling"),
    of_pod("`edgek.dev/depends-on`", "It has waited for another container for 10 minutes.",
           steps(waits("WaitingForDependency", "it waits for the container db"), later(601)),
           "the container db", "edgek get pods", mended=runs),
    of_pod("`edgek.dev/depends-on`", "It has waited 30 s for a stopped service.",
           steps(waits("WaitingForDependency", "it waits for the container db"), later(31)),
           "the container db", "edgek start deployment/db", mended=runs,
           healthy=applied(dependent(), workload("Deployment", 0, "db"))),
    of_pod("probes", "It has not been ready for 10 minutes.",
           steps(lambda c: runs(c, ready=False), later(601)), "to become ready", "TCP port 80",
           healthy=applied(pod(readinessProbe={"tcpSocket": {"port": 80}})), mended=runs),
    of_pod("probes", "It was ready, and has not been for 30 s, without a restart.",
           steps(turns_unready(ran_s=60), later(31)), "stopped passing", "TCP port 80",
           healthy=applied(pod(readinessProbe={"tcpSocket": {"port": 80}})), mended=runs),
    of_pod("probes", "It has been rejected for 2 minutes.",
           gets_404(rejected=True), "c's readiness probe fails with '404'", "port 80 path /up",
           healthy=applied(pod(readinessProbe={"httpGet": {"port": 80, "path": "/up"}})),
           mended=runs),
    of_pod("probes", "edgek has been unable to run it for 10 s.",
           condition(probes_condition({"c": ProbeFacts(not_run="liveness probe cannot run")})),
           "c's liveness probe cannot run", "edgek delete pod",
           mended=steps(deleted(Pod), applied(pod()))),
    of_pod("probes", STARTS, gets_404(rejected=False), "'404'", state="Settling"),
    of_pod("probes", STARTS, steps(turns_unready(ran_s=60), later(28)),
           "stopped passing", state="Settling"),
    of_pod("probes", STARTS, steps(turns_unready(ran_s=2), later(500)),
           "to become ready", state="Settling"),
    of_pod("`resources`, `nodeSelector`", NO_NODE,
           steps(lambda c: c.away("n2"), applied(pod(resources={"requests": {"cpu": 99}}))),
           "Insufficient cpu", "so lower its requests", healthy=applied()),
    of_pod("`resources`, `nodeSelector`", NO_NODE,
           steps(lambda c: c.away("n2"), applied(pod(on("n2")))), "Unschedulable",
           healthy=applied(), causes=("Node",)),
    of_pod("`resources`, `nodeSelector`", NO_NODE, lambda c: c.away("n2"),
           "is away", healthy=applied(pod(on("n2"))), causes=("Node",)),
    of_pod("devices", "Its owner and mode do not let the container's user open it.",
           condition(Condition(type=DEVICES_ACCESSIBLE, status="False", message="cannot open")),
           "cannot open", "sudo edgek host device", mended=steps(deleted(Pod), applied(pod()))),
    of_pod("devices", "It was pulled, or is not attached to the pod's node.",
           condition(Condition(type=DEVICES_ATTACHED, status="False", message="lost the device")),
           "lost the device", "attach the device", mended=steps(deleted(Pod), applied(pod()))),
    of_pod("devices", "A granted device came after the container started.",
           condition(Condition(type=DEVICES_CURRENT, status="False", message="started before")),
           "started before", "edgek delete", state=WARNING,
           mended=steps(deleted(Pod), applied(pod()))),
    of_pod("`volumes`", "Nothing is mounted at a `VOLUME` of its image.",
           condition(Condition(type=VOLUMES_KEPT, status="False", message="is lost")),
           "is lost", "tmpfs", state=WARNING, mended=steps(deleted(Pod), applied(pod()))),
    of_pod("`priorityClassName`", "The class does not exist.",
           applied(pod({"priorityClassName": "high"})), "PriorityClass high", state=WARNING,
           healthy=applied(),
           mended=applied(manifest("PriorityClass", "high", "scheduling.k8s.io/v1", value=9))),
    of_pod("`nodeSelector`, `affinity`", "A required rule no longer holds where it runs.",
           labelled(n2="b"), "against its nodeSelector", mended=labelled(n2="a"),
           healthy=steps(labelled(n2="a"), applied(pod({"nodeSelector": {"zone": "a"}})))),
    *(case for kind in ("Deployment", "StatefulSet") for case in of_placement(kind)),
    *(case for kind in ("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet",
                        "ReplicationController") for case in of_workload(kind)),
    Case(
        kind="Deployment", field="`replicas`", when="It is scaled to zero.", state="Settled",
        healthy=applied(workload("Deployment")), broken=applied(workload("Deployment", 0)),
        words="0 pods",
    ),
    Case(
        kind="Deployment", field="`selector`", when="Another Deployment selects its pods too.",
        healthy=applied(workload("Deployment")), broken=applied(workload("Deployment", name="b")),
        words="the selector of Deployment b",
    ),
    Case(
        kind="Deployment", field="`progressDeadlineSeconds`", when="Its rollout is stuck.",
        healthy=applied(workload("Deployment")),
        broken=steps(lambda c: c.apply(workload("Deployment", hostname="x")),
                     lambda c: c.advance(700)),
        mended=applied(workload("Deployment")), words="ProgressDeadlineExceeded",
    ),
    Case(
        kind="Job", field="`completions`", when="It has failed, or one of its pods is Unsettled.",
        healthy=applied(json.dumps(jobkit.job_doc("web", backoffLimit=0))), broken=exits(1),
        mended=deleted(Job), words="failed", remedy="edgek delete job/web",
    ),
    Case(
        kind="CronJob", field="`schedule`", when=RUN_FAILS, healthy=steps(applied(CRON), NEXT_RUN),
        broken=exits(1), mended=steps(NEXT_RUN, exits(0)),
        words="its last Job", remedy="--from cronjob/web",
    ),
    Case(
        kind="CronJob", field="`schedule`", when=RUN_FAILS, healthy=steps(applied(CRON), NEXT_RUN),
        broken=waits("ErrImagePull"), mended=runs,
        words="ErrImagePull", remedy="edgek edit cronjob/web",
    ),
    Case(
        kind="CronJob", field="`jobTemplate`", when="A claim, Secret or ConfigMap is missing.",
        healthy=applied(CRON), broken=applied(CRON_WITH_SECRET, wait_s=60), mended=applied(CRON),
        words='secret "db" not found', remedy="create the secret db in the namespace default",
    ),
)  # fmt: skip
