"""Nodes and their storage."""

from pathlib import Path

import trio
from attrs import evolve

from edgek.api.core import Node
from edgek.api.kinds.node import BACKED_UP, MANIFESTS_APPLIED, OLD_CONTAINERS_STOPPED
from edgek.api.kinds.persistentvolume import CREATED, PersistentVolume
from edgek.api.kinds.volumereplica import DifferingFile, ReplicaCheck, VolumeReplica
from edgek.api.meta import Condition
from edgek.api.pod import LIMITS_ENFORCED
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.cluster.membership import BadLink, LinkFault
from edgek.controllers.runtime.writes import put_status
from edgek.host.facts import disk
from edgek.host.facts.health import HIDES_LAN, LASTING, MEMORY, NETWORK, RUNTIME
from tests.support.benches.replicated_claims import copied, replica_yaml
from tests.support.objects.storagekit import (
    GI,
    claim,
    claim_yaml,
    class_yaml,
    on,
    pod_yaml,
    report,
    storage,
    volume_yaml,
    workload_yaml,
)
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied, later, steps
from tests.unit.status.behaviours.delivered.cases_workloads import (
    SERIAL,
    condition,
    pod,
    with_devices,
)

FULL = "The disk of its state directory, Podman's store or a granted folder has no space or inodes."
NAS = {"type": "share", "name": "nas", "options": {"source": "nas:/export"}}
ON_NAS = pod_yaml(volumes=[{"name": "v", "nfs": {"server": "nas", "path": "/export/films"}}])


def bad_links(**links):
    return lambda bench: bench.cache.present(NodeLiveness(bad_links=links))


def health(part, **said):
    def step(cluster):
        cluster.board.report(part, **said)
        cluster.settle()

    return step


async def no_users(_):
    return "", {}


def free(gib, inodes=500_000):
    def step(cluster):
        room = disk.Room(32 * GI, int(gib * GI), 2_000_000, inodes)
        watch = disk.Watch(cluster.board, lambda _: room)
        watch.look((Path("/state"),))
        trio.run(watch.name_users, no_users)
        cluster.settle()

    return step


def node_says(type_, reason="Failed"):
    def step(cluster):
        problem = {"type": type_, "status": "False", "reason": reason, "message": "it broke"}
        have = cluster.doc(Node, "n2", "")["status"]["conditions"]
        report(cluster, "n2", conditions=[*have, problem])

    return step


def volume_says(**said):
    return lambda c: report(c, "n2", volumes=[{"name": claim(c).spec.volume_name, **said}])


def with_replica(cluster):
    IN_USE(cluster)
    name, mark = claim(cluster).spec.volume_name, {CREATED: "true"}
    cluster.edit(PersistentVolume, name, lambda d: d["metadata"]["annotations"].update(mark), "")
    cluster.apply(replica_yaml("web"))
    copied(cluster, name="web", epoch=1)


def checked(*differing):
    def step(cluster):
        found = cluster.snapshot.get(VolumeReplica, "default", "web")
        check = ReplicaCheck(node="n3", epoch=1, differing=differing)
        cluster.commit(*put_status(found, evolve(found.status, check=check)))

    return step


IN_USE = applied(claim_yaml(), workload_yaml(**on("n2")))
NO_VOLUME = "Its volume is lost, its host is unreachable, or its directory cannot be used."
LOW = "Under 15 % and under 5 GiB are free, or memory or process IDs are short."
TASK = "A manifest file, an image archive, a backup or the API's port has failed, or stores differ."
UNWELL = "It is not ready, or a firewall blocks traffic that is needed."
CASES = (
    Case(
        kind="Node", name="n2", field="membership", when="It is unreachable.",
        healthy=applied(), broken=lambda c: c.away("n2"), mended=lambda c: c.everybody(),
        words="is away", remedy="edgek node remove n2",
    ),
    Case(
        kind="Node", name="n2", field="membership", when="It is unreachable.",
        healthy=IN_USE, broken=lambda c: c.away("n2"), mended=lambda c: c.everybody(),
        words="is away", remedy="`edgek volume recover default/data`",
    ),
    Case(
        kind="Node", name="n1", field="membership", when=UNWELL, healthy=applied(),
        broken=health(RUNTIME, ok=False, reason="NoPodman"), mended=health(RUNTIME, ok=True),
        words="NoPodman", remedy="sudo edgek doctor",
    ),
    Case(
        kind="Node", name="n1", field="membership", when=UNWELL, healthy=applied(),
        broken=health(NETWORK, ok=False, message="ufw drops it", blocking=False),
        mended=health(NETWORK, ok=True), words="degraded: ufw drops it", remedy="sudo edgek doctor",
    ),
    Case(
        kind="Node", name="n1", field="networks", healthy=applied(),
        when="It has an address in the pod range or the Service range.",
        broken=health(NETWORK, ok=False, reason="LanOverlap", message="lan0 overlaps pod_cidr"),
        mended=health(NETWORK, ok=True), words="overlaps pod_cidr", remedy="sudo edgek doctor",
    ),
    Case(
        kind="Node", name="n1", field="networks", state=WARNING, healthy=applied(),
        when="One of them surrounds the pod range or the Service range.",
        broken=health(NETWORK, ok=True, reason=HIDES_LAN, message="lan0 overlaps pod_cidr"),
        mended=health(NETWORK, ok=True), words="overlaps pod_cidr", remedy="sudo edgek doctor",
    ),
    Case(
        kind="Node", name="n2", field="link", state=WARNING, healthy=applied(),
        when="It is slow, loses packets or keeps dropping out.",
        broken=bad_links(n2=BadLink(("n1",), LinkFault(rtt_s=0.513, is_slow=True))),
        mended=bad_links(), words="its link to n1 is slow, and a round trip takes 513 ms",
        remedy='gossip_preset = "wan"',
    ),
    Case(
        kind="Node", name="n2", field="folders and settings", when=TASK, healthy=applied(),
        broken=node_says(MANIFESTS_APPLIED), words="a manifest file is refused", remedy="of n2",
    ),
    Case(
        kind="Node", name="n2", field="folders and settings", when=TASK, healthy=applied(),
        broken=node_says(MANIFESTS_APPLIED, "ManifestConflict"), words="a manifest file is refused",
        remedy="take the duplicates out of the refused file",
    ),
    Case(
        kind="Node", name="n2", field="folders and settings", when=TASK, healthy=applied(),
        broken=node_says(MANIFESTS_APPLIED, "ManifestMoved"), words="a manifest file is refused",
        remedy="move that file back",
    ),
    Case(
        kind="Node", name="n2", field="folders and settings", when=TASK, healthy=applied(),
        broken=node_says(MANIFESTS_APPLIED, "DataInDocker"), words="waits for you",
        remedy="choose the project's data",
    ),
    Case(
        kind="Node", name="n2", field="folders and settings", when=TASK, healthy=applied(),
        broken=node_says(BACKED_UP), words="the scheduled backup failed",
    ),
    Case(
        kind="Node", name="n2", field="adopted projects", healthy=applied(),
        when="Docker runs one of their old containers.",
        broken=node_says(OLD_CONTAINERS_STOPPED), words="Docker runs what edgek has adopted",
        remedy="sudo edgek adopt",
    ),
    Case(
        kind="Node", name="n2", field="devices",
        when="It has fewer devices than its pods hold.",
        healthy=steps(with_devices(1), applied(pod(resources={"limits": {SERIAL: 1}}))),
        broken=with_devices(0), mended=with_devices(1), words=f"1 device of {SERIAL}, and it has 0",
    ),
    Case(
        kind="Node", name="n1", field="disk and memory", state=WARNING, when=LOW,
        healthy=free(5), broken=free(4), mended=free(8),
        words="nearly full: 4 GiB of 32 GiB", remedy="edgek volume rm",
    ),
    Case(
        kind="Node", name="n1", field="disk and memory", state=WARNING, when=LOW,
        healthy=free(5), broken=free(0.5), mended=free(8), words="short of disk space",
    ),
    Case(
        kind="Node", name="n1", field="disk and memory", when=FULL, healthy=free(5),
        broken=free(0), mended=free(8), words="a disk is full: 0 B of 32 GiB", remedy="du -x -h",
    ),
    Case(
        kind="Node", name="n1", field="disk and memory", when=FULL, healthy=free(5),
        broken=free(5, inodes=0), mended=free(5), words="0 of 2000000 inodes", remedy="--inodes",
    ),
    Case(
        kind="Node", name="n1", field="disk and memory", state=WARNING, when=LOW,
        healthy=health(MEMORY, ok=True), broken=health(MEMORY, ok=False), words="short of memory",
    ),
    Case(
        kind="Node", name="n1", field="disk and memory", healthy=health(LASTING, ok=True),
        when="Its state or a volume is only in memory, as under a read-only root.",
        broken=health(LASTING, ok=False, message="/var/lib/edgek is on a tmpfs", blocking=False),
        words="gone after a boot", remedy="mount a disk there",
    ),
    Case(
        kind="Node", name="n2", field="volumes", state=WARNING,
        when="Their disk has under 5 GiB free, and less than they may still use.", healthy=IN_USE,
        broken=lambda c: report(c, "n2", storage=[storage(free=GI // 2)]),
        mended=volume_says(usedBytes=GI),
        words="cannot grow to their size: 512 MiB are free in /data/local",
    ),
    Case(
        kind="Node", name="n2", field="its pods' `limits`", state=WARNING,
        when="It cannot enforce them.", healthy=IN_USE,
        broken=condition(Condition(type=LIMITS_ENFORCED, status="False")),
        words="not enforced", remedy="sudo edgek doctor",
    ),
    Case(
        kind="PersistentVolumeClaim", name="data", field="`resources`",
        when="Its volume holds more than it asks for, or cannot grow.", healthy=IN_USE,
        broken=volume_says(usedBytes=2 * GI), mended=applied(claim_yaml(size="3Gi")),
        words="holds 2 GiB, more than 1Gi", remedy="edgek edit persistentvolumeclaim/data",
    ),
    Case(
        kind="PersistentVolumeClaim", name="data", field="`resources`",
        when="Its volume holds more than it asks for, or cannot grow.", healthy=IN_USE,
        broken=applied(class_yaml("local"), claim_yaml(size="1Ti")), mended=applied(claim_yaml()),
        words="cannot be expanded",
    ),
    Case(
        kind="PersistentVolumeClaim", name="data", field="`storageClassName`, `selector`",
        when="No volume fits, and none can be made.", healthy=applied(claim_yaml("unused")),
        broken=applied(claim_yaml(storageClassName="ssd")),
        mended=applied(class_yaml(volumeBindingMode="WaitForFirstConsumer")),
        words="storage class ssd does not exist",
    ),
    Case(
        kind="PersistentVolumeClaim", name="data", field="`volumeName`", when=NO_VOLUME,
        healthy=IN_USE, broken=lambda c: c.away("n2"), mended=lambda c: c.everybody(),
        words="which is unreachable", remedy="edgek node failover n2", causes=("Node",),
    ),
    Case(
        kind="PersistentVolumeClaim", name="data", field="`volumeName`", when=NO_VOLUME,
        healthy=IN_USE, broken=volume_says(problem="it is missing"), mended=volume_says(),
        words="cannot use the volume of claim default/data",
    ),
    Case(
        kind="PersistentVolumeClaim", name="data", field="`volumeName`", when=NO_VOLUME,
        healthy=IN_USE, broken=volume_says(problem="the disk is full", problemReason="DiskFull"),
        mended=volume_says(), words="the disk is full", remedy="`edgek volume rm data:PATH`",
    ),
    Case(
        kind="Pod", name="app", field="`volumes`", when="One of its claims can get no volume.",
        healthy=applied(), broken=applied(claim_yaml(storageClassName="ssd"), pod_yaml()),
        words="Unschedulable", causes=("PersistentVolumeClaim",),
    ),
    Case(
        kind="Pod", name="app", field="`nfs`, `hostPath`",
        when="No host has been granted its share.",
        healthy=applied(),
        broken=applied(ON_NAS), mended=steps(lambda c: report(c, "n2", grants=[NAS]), applied()),
        words="the share nas:/export/films", remedy="sudo edgek host share nas:/export/films",
    ),
    Case(
        kind="Pod", name="app", field="`nfs`, `hostPath`", when="Its host cannot use the share.",
        healthy=steps(lambda c: report(c, "n2", grants=[NAS]), applied(ON_NAS)),
        broken=lambda c: report(c, "n2", shareProblems={"nas": "switch it on"}),
        mended=lambda c: report(c, "n2", shareProblems={}),
        words="node n2 cannot use the share nas", remedy="switch it on",
    ),
    Case(
        kind="PersistentVolume", name="disk", field="`nfs`",
        when="No host can use it. Once it is bound, its claim says so.",
        healthy=applied(volume_yaml(mode="ReadWriteMany", nfs={"server": "nas", "path": "/x"})),
        broken=lambda c: report(c, "n2", volumes=[{"name": "disk", "problem": "not mounted"}]),
        mended=lambda c: report(c, "n3", volumes=[{"name": "disk"}]), words="not mounted",
    ),
    Case(
        kind="StorageClass", name="ssd", field="`parameters`", state=WARNING,
        when="No host can make volumes in its directory.", healthy=applied(class_yaml()),
        broken=lambda c: report(c, "n2", storage=[storage("ssd", problem="it is read-only")]),
        mended=lambda c: report(c, "n3", storage=[storage("ssd")]), words="it is read-only",
        remedy="on host n2, prepare the directory /data/ssd",
    ),
    Case(
        kind="VolumeReplica", field="`staleAfter`", when="Its passes fail, or its copy is too old.",
        healthy=with_replica, broken=later(86400), mended=lambda c: copied(c, name="web"),
        words="more than its staleAfter", remedy="edgek edit volumereplica/web",
    ),
    Case(
        kind="VolumeReplica", field="`claimName`",
        when="A check has found a damaged file, or one that differs from the live file.",
        healthy=with_replica, broken=checked(DifferingFile(path="a.jpg")), mended=checked(),
        words="a.jpg differs from its replica", remedy="edgek project restore default replica-n3",
    ),
    Case(
        kind="VolumeReplica", field="`claimName`",
        when="The claim is missing, or its volume is lost.",
        healthy=with_replica, broken=steps(lambda c: c.away("n2"), later(600)),
        words="is lost", causes=("PersistentVolumeClaim",),
    ),
)  # fmt: skip
