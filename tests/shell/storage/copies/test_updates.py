"""Updates with snapshots: the real controllers and pod workers, on a disk with two claims.

Every version adds a file named after itself to both claims as soon as it runs.
"""

import json
import os
import time
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio
import yaml
from attrs import asdict, evolve

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.codec import unstructure
from edgek.api.decoding import decode
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.statefulset import StatefulSet
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.relations.revisions import RESTORE_DATA
from edgek.api.stored import restarts
from edgek.api.stored.update_record import FAULT_PREFIX, RETRY, ROLLED_BACK, update_of
from edgek.cluster.cache import claims, update_marks
from edgek.cluster.store.api import Apply, Bind, Delete, Replace
from edgek.controllers.access.authorizer import Rights
from edgek.controllers.access.principal import Principal
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import losses
from edgek.controllers.workloads import deployment, replicaset, statefulset
from edgek.errors import EdgekError, Forbidden, NotFound, Unavailable
from edgek.host.runtime.model import Phase
from edgek.projects.updates import probation, steps
from edgek.projects.updates.controller import with_updates
from edgek.status.behaviours import registry
from edgek.storage.copies.interface import Copy
from edgek.storage.volumes.volumes import NodeVolumes
from tests.shell.storage.volumes.conftest import node  # noqa: F401
from tests.simulation.seeds import share
from tests.support.benches.rollbackkit import rollback_policy
from tests.support.pods.podman_rig import IMAGE, NODE, pod_document
from tests.support.storage.pauses import last_pass

CLAIMS = ("data", "logs")
LIMIT_S = 120  # of virtual time
CONTROLLERS = {
    Deployment: with_updates(deployment.CONTROLLER, Deployment, NODE),
    StatefulSet: with_updates(statefulset.make(NODE), StatefulSet, NODE),
    ReplicaSet: replicaset.make(NODE),
}


class UpdatingNode:
    """It is also the node's `Copies`, which outlast the agent."""

    def __init__(self, rig, kind, monkeypatch):
        self.rig, self.kind, self.copies = rig, kind, {}
        self.checks = self.workers = self
        self.saw = {}  # by version: the files that it has ever found in a claim
        self.steps, self.cut_at, self.is_off = 0, None, False
        self.full = ""  # the part of a copy that fails: ahead, last or restore
        self.damaged = []  # what the comparison of each snapshot finds
        self.now = time.time()  # for the controllers: no probation ends unless it is moved
        commit = rig.store.commit

        async def counted(writes, **options):
            counts = any(write.key.kind == pv.PersistentVolume.KIND for write in writes)
            self.step(counts)
            done = await commit(writes, **options)
            self.step(counts)
            return done

        monkeypatch.setattr(rig.store, "commit", counted)
        monkeypatch.setattr(NodeVolumes, "copies", self)

    def step(self, counts=True, part=None):
        self.steps += counts
        if counts and self.steps == self.cut_at:
            self.is_off = True
            self.rig.stop()
        if self.is_off or self.full == part:
            raise Unavailable("the disk is full")

    async def send(self, volume, _node, name, *, pause, **_):
        await trio.sleep(1)
        self.step(part="ahead")

        async def read():
            self.step(part="last")
            return set(os.listdir(volume.spec.host_path.path))

        files = await last_pass(pause, read)
        copy = Copy(
            name=name, node=NODE, claim_uid=volume.claim_uid(), epoch=volume.epoch(), taken_at=0,
            atomic=True, size_bytes=1,
        )  # fmt: skip
        self.copies[name] = copy, files
        self.step()
        return copy

    async def activate(self, name, volume, **_):
        self.step(part="restore")
        (path := Path(volume.spec.host_path.path)).mkdir()
        for file in self.copies[name][1]:
            (path / file).touch()
        self.step()

    async def path(self, name):
        return Path("/copies", name, "1/data")

    async def complete_digests(self, _name):
        pass

    async def query(self, _what, _job):
        found = {"count": len(self.damaged), "first": self.damaged, "topmost": []}
        return {**found, "digest": "", "claim_uid": ""}

    async def list(self):
        return [copy for copy, _ in self.copies.values()]

    async def remove(self, name):
        self.step(counts=False)
        self.copies.pop(name, None)

    # --- the cluster -----------------------------------------------------------------------------

    @property
    def snapshot(self):
        return self.rig.cache.snapshot

    @property
    def web(self):
        return self.snapshot.find(ObjectKey(self.kind, "default", "web"))

    def apply(self, doc):
        doc["metadata"]["namespace"] = "default"
        key = ObjectKey(doc["kind"], "default", doc["metadata"]["name"])
        self.rig.store.commit_now([Apply(key, decode.admit(doc, create=True))])

    def deploy(self, version, ports=(), **more):
        container = {
            "name": "main", "image": IMAGE, "env": [{"name": "VERSION", "value": version}],
            "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in CLAIMS],
            **({"ports": ports} if ports else {}),
        }  # fmt: skip
        volumes = [{"name": name, "persistentVolumeClaim": {"claimName": name}} for name in CLAIMS]
        pod = {"containers": [container], "volumes": volumes, "terminationGracePeriodSeconds": 1}
        spec = {
            "replicas": 1, "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web"}}, "spec": pod | more},
            **({"strategy": {"type": "Recreate"}} if self.kind == "Deployment" else {}),
        }  # fmt: skip
        meta = {"name": "web"}
        self.apply({"apiVersion": "apps/v1", "kind": self.kind, "metadata": meta, "spec": spec})

    def annotate(self, obj, annotations):
        self.rig.store.commit_now(edit(obj, with_annotations(obj, annotations)))

    def change_values(self, count):
        record = restarts.Restarts(count=count, uid=self.web.metadata.uid, stamp=f"s{count}")
        self.annotate(self.web, {f"{restarts.PREFIX}x": json.dumps(asdict(record))})

    def fail(self):
        self.annotate(self.web, {f"{FAULT_PREFIX}x": f"{update_of(self.web).number} it crashed"})

    async def turn(self):
        if self.is_off:
            await trio.sleep(5)
            self.rig.runtime.boot()
            self.is_off = False
            await self.rig.restart()
        for cls, controller in CONTROLLERS.items():
            for obj in self.snapshot.list(cls):
                if writes := controller.reconcile(self.snapshot, obj.key, self.now).writes:
                    with suppress(EdgekError):
                        self.rig.store.commit_now(writes)
            await trio.sleep(0.1)
        for pod in self.snapshot.list(Pod):
            if not pod.spec.node_name:
                self.rig.store.commit_now([Bind(pod.key, NODE)])
        for version, paths in self.running():
            for path in paths:
                self.saw.setdefault(version, set()).update(file.name for file in path.iterdir())
                (path / version).touch()

    def running(self):
        runtime = self.rig.runtime
        for container in runtime.containers.values():
            payload = runtime.payloads.get(container.id, {})
            if container.phase is Phase.RUNNING and "VERSION" in payload.get("env", ()):
                mounts = (m for m in payload["mounts"] if m["destination"][1:] in CLAIMS)
                yield payload["env"]["VERSION"], [Path(mount["source"]) for mount in mounts]

    async def until(self, condition):
        with trio.fail_after(LIMIT_S):
            await self.turn()
            while self.is_off or not condition():
                await self.turn()

    async def runs(self, version):
        await self.until(lambda: [each for each, _ in self.running()] == [version])
        await self.wait(2)

    async def passes(self):
        self.now += 3600
        await self.until(lambda: not update_of(self.web).is_open)

    async def wait(self, seconds):
        end = trio.current_time() + seconds
        await self.until(lambda: trio.current_time() >= end)

    def claim(self, name="data"):
        return self.snapshot.get(PersistentVolumeClaim, "default", name)

    def volumes(self):
        return [claims.volume_of(self.claim(name), self.snapshot) for name in CLAIMS]

    def files(self):
        paths = (Path(volume.spec.host_path.path) for volume in self.volumes())
        return [sorted(file.name for file in path.iterdir()) for path in paths]

    def verdict(self):
        return registry.settled(self.web, self.snapshot, self.now)

    def why(self):
        return "\n".join(registry.explain(self.web, self.snapshot, self.now))

    def edit_snapshots(self, claim, change):
        volume, uid = self.volumes()[CLAIMS.index(claim)], self.web.metadata.uid
        marks = update_marks.marks_of(volume, uid)
        marks = evolve(marks, snapshots=tuple(change(marks.snapshots)))
        self.annotate(volume, {pv.UPDATES_PREFIX + uid: marks.encoded()})

    def lose(self, claim):
        self.edit_snapshots(claim, lambda _: ())

    def undo_with_data(self, revision, template, rights=None):
        old = unstructure(self.web)
        new = with_annotations(self.web, {RESTORE_DATA: revision})
        new = evolve(new, spec=evolve(new.spec, template=template))
        request = AdmissionRequest(unstructure(new), old, self.snapshot, rights=rights)
        doc = chain.run(request, [chain.undo_with_data]).doc
        self.rig.store.commit_now([Replace(self.web.key, doc, base=old)])


@pytest.fixture
def opened(node, monkeypatch):  # noqa: F811
    @asynccontextmanager
    async def opened(kind="StatefulSet", **policy):
        async with node() as rig:
            site = UpdatingNode(rig, kind, monkeypatch)
            for name in CLAIMS:
                rig.claim(name)
            site.apply(yaml.safe_load(rollback_policy(data="Restore", **policy)))
            site.deploy("v1")
            await site.runs("v1")
            await site.passes()
            yield site

    return opened


KINDS = pytest.mark.parametrize("kind", ["Deployment", "StatefulSet"])


async def fail_an_update(site):
    site.deploy("v2")
    await site.runs("v2")
    site.fail()
    await site.runs("v1")


def assert_undone(site):
    assert site.saw["v1"] <= {"v1"}
    assert site.files() == [["v1"], ["v1"]]
    assert [volume.epoch() for volume in site.volumes()] == [2, 2]
    assert [files for _, files in site.copies.values()] == [{"v1"}, {"v1"}]
    assert not any(pv.HOLD in volume.metadata.annotations for volume in site.volumes())


@KINDS
async def test_a_rollback_restores_all_claims_once_and_keeps_what_it_replaces(
    autojump_clock, opened, kind
):
    async with opened(kind) as site:
        await fail_an_update(site)
        await site.rig.restart()
        await site.wait(10)
        assert_undone(site)
        trash = await site.rig.pods.storage.volumes.get().trash()
        assert [sorted(os.listdir(entry.path)) for entry in trash] == [["v1", "v2"]] * 2
        assert [loss.copy for loss in losses.of(site.claim())] == ["pvc-data"]
        site.annotate(site.web, {RETRY: str(update_of(site.web).number)})
        await site.runs("v2")
        site.fail()
        await site.runs("v1")
        assert (site.files(), site.volumes()[0].epoch()) == ([["v1"], ["v1"]], 3)


async def test_a_rollback_waits_while_its_snapshot_is_damaged(autojump_clock, opened):
    async with opened() as site:
        site.deploy("v2")
        await site.runs("v2")
        site.damaged = [("rows", "is missing")]
        site.fail()
        await site.wait(10)
        assert "is damaged: 'rows' is missing" in site.verdict().reason
        assert "`edgek volume recover default/" in site.verdict().reason
        assert [volume.epoch() for volume in site.volumes()] == [1, 1]
        site.damaged = []
        await site.runs("v1")
        assert_undone(site)


STEPS = 28  # of the disk and the store, in an update and its rollback


@pytest.mark.parametrize("cut_at", range(1, STEPS + 1, STEPS // share(STEPS)))
async def test_a_power_cut_at_any_step_leaves_each_version_on_its_own_data(
    autojump_clock, opened, cut_at
):
    async with opened(("Deployment", "StatefulSet")[cut_at // 2 % 2]) as site:
        site.steps, site.cut_at = 0, cut_at
        await fail_an_update(site)
        await site.runs("v1")
        assert_undone(site)
        assert site.steps >= cut_at


async def test_those_are_all_the_steps(autojump_clock, opened):
    async with opened() as site:
        site.steps = 0
        await fail_an_update(site)
        assert site.steps == STEPS


@KINDS
@pytest.mark.parametrize("part", ["ahead", "last"])
async def test_without_a_snapshot_the_update_waits_and_the_old_pod_runs(
    autojump_clock, opened, kind, part
):
    async with opened(kind) as site:
        (pod,), site.full = site.snapshot.list(Pod), part
        site.deploy("v2")
        await site.wait(20)
        await site.runs("v1")
        assert [each.metadata.uid for each in site.snapshot.list(Pod)] == [pod.metadata.uid]
        verdict = site.verdict()
        assert verdict.state == "Unsettled"
        assert "cannot take a snapshot of the claims data, logs: the disk is full" in verdict.reason
        site.full = ""
        await site.runs("v2")
        assert site.verdict().state != "Unsettled"


async def test_a_new_pod_that_comes_unannounced_waits_for_its_snapshot(autojump_clock, opened):
    async with opened() as site:
        site.full = "ahead"
        site.deploy("v2")
        await site.wait(5)
        site.rig.delete("web-0", 1)
        await site.wait(20)
        assert not [*site.running()]
        site.full = ""
        await fail_an_update(site)
        assert_undone(site)


async def test_two_templates_in_one_probation_go_back_to_the_data_before_both(
    autojump_clock, opened
):
    async with opened(keepSnapshots=1) as site:
        site.deploy("v3")
        await site.runs("v3")
        await fail_an_update(site)
        assert_undone(site)


@pytest.mark.parametrize("then", ["v1", "v3", "retry"])
async def test_a_restore_that_is_owed_comes_before_whatever_is_applied_next(
    autojump_clock, opened, then
):
    async with opened() as site:
        site.deploy("v2")
        await site.runs("v2")
        site.full = "restore"
        site.fail()
        await site.wait(10)
        assert "cannot restore the snapshot" in site.verdict().reason
        if then == "retry":
            site.annotate(site.web, {RETRY: str(update_of(site.web).number)})
        else:
            site.deploy(then)
        await site.wait(10)
        assert not [*site.running()]
        site.full = ""
        await site.runs(version := then.replace("retry", "v2"))
        assert site.files()[0] == sorted({"v1", version})
        assert site.volumes()[0].epoch() == 2


@pytest.mark.parametrize(("policy", "runs"), [({"data": "Keep"}, "v1"), ({}, "v2")])
async def test_a_restore_that_the_policy_withdraws_during_the_probation_is_not_done(
    autojump_clock, opened, policy, runs
):
    async with opened() as site:
        site.deploy("v2")
        await site.runs("v2")
        site.apply(yaml.safe_load(rollback_policy(**policy)))
        await site.wait(1)
        assert "restores" not in site.why()
        site.fail()
        await site.wait(10)
        await site.runs(runs)
        assert site.files() == [["v1", "v2"], ["v1", "v2"]]


@KINDS
async def test_values_that_failed_do_not_get_the_restored_data(
    autojump_clock, opened, kind, monkeypatch
):
    def stamps():
        pods = (pod for pod in site.snapshot.list(Pod) if pod.status.phase == "Running")
        return [pod.metadata.annotations.get(restarts.STAMP) for pod in pods]

    async with opened(kind) as site:
        monkeypatch.setattr(probation, "_was_ready", lambda _: False)  # The rig runs no probes.
        site.change_values(1)
        await site.until(lambda: stamps() == ["s1"])
        site.fail()
        await site.wait(20)
        assert (site.volumes()[0].epoch(), [*site.running()]) == (2, [])
        site.change_values(2)
        await site.until(stamps)
        assert stamps() == ["s2"]


@pytest.mark.parametrize("has_neighbour", [False, True])
async def test_a_restore_is_a_loss_if_another_workload_may_have_written(
    autojump_clock, opened, monkeypatch, has_neighbour
):
    async with opened("Deployment") as site:
        monkeypatch.setattr(podstate, "is_ready", lambda _: False)
        # The pod's condition does change, which on a slow machine would count as having been ready.
        monkeypatch.setattr(probation, "_was_ready", lambda _: False)
        if has_neighbour:
            volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
            site.apply(pod_document("other", volumes=volumes, terminationGracePeriodSeconds=1))
        await fail_an_update(site)
        assert bool(losses.of(site.claim())) == has_neighbour


def service(app="web", **spec):
    spec = {"clusterIP": "None", "selector": {"app": app}, **spec}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": app}, "spec": spec}


PORTS = [{"containerPort": 80, "hostPort": 8080}]


@pytest.mark.parametrize("way", ["port", "service"])
async def test_a_restore_is_a_loss_if_clients_could_reach_a_pod_that_was_never_ready(
    autojump_clock, opened, monkeypatch, way
):
    async with opened("Deployment") as site:
        monkeypatch.setattr(podstate, "is_ready", lambda _: False)
        site.deploy("v2", PORTS if way == "port" else ())
        await site.runs("v2")
        if way == "service":  # It is gone again before the rollback.
            site.apply(service(publishNotReadyAddresses=True))
            await site.wait(2)
            site.rig.store.commit_now([Delete(ObjectKey("Service", "default", "web"))])
        site.fail()
        await site.runs("v1")
        assert_undone(site)
        assert [loss.copy for loss in losses.of(site.claim())] == ["pvc-data"]
        assert registry.settled(site.claim(), site.snapshot, site.now).state == "Unsettled"


async def test_which_pods_can_be_reached_before_they_are_ready(autojump_clock, opened):
    def is_exposed(**changes):
        return steps.is_exposed(evolve(pod, spec=evolve(pod.spec, **changes)), site.snapshot)

    async with opened() as site:
        (pod,) = site.snapshot.list(Pod)
        site.apply(service())
        site.apply(service("other", publishNotReadyAddresses=True))
        await site.wait(1)
        assert (is_exposed(), is_exposed(host_network=True)) == (False, True)
        spec = {"targets": {"selector": {"matchLabels": {"on": "lan"}}}}
        site.apply({
            "apiVersion": "edgek.dev/v1", "kind": "WorkloadPolicy", "metadata": {"name": "lan"},
            "spec": {**spec, "lan": {"address": "dhcp"}},
        })  # fmt: skip
        await site.wait(1)
        assert not is_exposed()
        pod = evolve(pod, metadata=evolve(pod.metadata, labels={"on": "lan"}))
        assert is_exposed()


async def test_the_last_snapshots_are_kept_and_those_of_people_stay(autojump_clock, opened):
    async with opened(keepSnapshots=2) as site:
        for version in ("v2", "v3", "v4"):
            site.deploy(version)
            await site.runs(version)
            await site.passes()
            if version == "v2":
                copy, _ = next(iter(site.copies.values()))
                name = f"snapshot-{copy.claim_uid}-mine"
                site.copies[name] = evolve(copy, name=name), {"mine"}
        kept = sorted(max(files) for _, files in site.copies.values())
        assert kept == ["mine", "v2", "v2", "v3", "v3"]


@pytest.mark.parametrize("accident", ["deleted", "replaced"])
async def test_without_its_snapshot_a_workload_is_not_rolled_back(autojump_clock, opened, accident):
    async with opened() as site:
        site.deploy("v2")
        await site.runs("v2")
        volume, snapshots = site.volumes()[1], site.rig.pods.storage.volumes.get().snapshots
        (taken,) = update_marks.marks_of(volume, site.web.metadata.uid).snapshots

        async def fill(new):
            os.mkdir(new.spec.host_path.path)

        if accident == "deleted":
            await snapshots.remove(volume.claim_uid(), taken.name)
        else:
            await site.rig.pods.storage.volumes.get().replacement.replace(volume, fill)
        await site.runs("v2")
        site.fail()
        await site.wait(10)
        assert update_of(site.web).state != ROLLED_BACK
        lines = registry.explain(site.web, site.snapshot, site.now)
        assert any("cannot be rolled back: the claim logs has no snapshot" in s for s in lines)


async def test_a_person_can_give_up_a_restore_whose_snapshots_are_lost(autojump_clock, opened):
    async with opened() as site:
        site.deploy("v2")
        await site.runs("v2")
        site.copies.clear()
        site.fail()
        await site.wait(10)
        assert "the claim has no snapshot" in site.verdict().reason
        snapshots = site.rig.pods.storage.volumes.get().snapshots
        for volume in site.volumes():
            (taken,) = update_marks.marks_of(volume, site.web.metadata.uid).snapshots
            with pytest.raises(NotFound):
                await snapshots.remove(volume.claim_uid(), taken.name)
        await site.wait(10)
        assert "v1" not in dict(site.running())
        assert "edgek rollout undo" in site.rig.waiting("web-0")
        assert "the claim has no snapshot" not in site.verdict().reason
        site.deploy("v1")
        await site.runs("v1")
        assert site.files() == [["v1", "v2"], ["v1", "v2"]]


@KINDS
async def test_an_undo_takes_the_data_back_only_if_asked(autojump_clock, opened, kind):
    async with opened(kind) as site:
        template, revision = site.web.template(), update_marks.revision_of(*site.snapshot.list(Pod))
        site.deploy("v2")
        await site.runs("v2")
        await site.passes()
        with pytest.raises(Forbidden, match="the claim data has no snapshot"):
            site.undo_with_data("other", template)
        with pytest.raises(Forbidden, match="persistentvolumeclaims/files"):
            site.undo_with_data(revision, template, Rights(Principal("ann"), site.snapshot))
        site.undo_with_data(revision, template)
        await site.runs("v1")
        assert site.saw["v1"] <= {"v1"}
        assert losses.of(site.claim())
        await site.passes()
        site.deploy("v2")
        await site.runs("v2")
        await site.passes()
        site.deploy("v1")
        await site.runs("v1")
        assert site.files() == [["v1", "v2"], ["v1", "v2"]]


async def pass_an_update_with_new_values(site):
    """Return what an undo needs."""
    before = update_marks.revision_of(*site.snapshot.list(Pod)), site.web.template()
    site.change_values(1)
    site.deploy("v2")
    await site.runs("v2")
    await site.passes()
    return before


@pytest.mark.parametrize(("kind", "then"), [("Deployment", "values"), ("StatefulSet", "v3")])
async def test_an_undo_with_data_comes_before_whatever_is_applied_next(
    autojump_clock, opened, kind, then
):
    async with opened(kind) as site:
        before = await pass_an_update_with_new_values(site)
        site.full = "restore"
        site.undo_with_data(*before)
        await site.wait(10)
        site.change_values(2) if then == "values" else site.deploy(then)
        await site.wait(10)
        assert "the claim data gets the data of its snapshot update-" in site.why()
        site.full = ""
        await site.runs(version := then.replace("values", "v1"))
        assert site.files() == [sorted({"v1", version})] * 2
        assert "gets the data" not in site.why()


async def test_an_undo_with_data_to_the_revision_that_has_them_withdraws_it(autojump_clock, opened):
    async with opened() as site:
        before = await pass_an_update_with_new_values(site)
        left = update_marks.revision_of(*site.snapshot.list(Pod)), site.web.template()
        site.full = "restore"
        site.undo_with_data(*before)
        await site.wait(10)
        site.undo_with_data(*left)
        await site.wait(10)  # A restore that has begun is not withdrawn, so let it fail.
        site.full = ""
        await site.wait(20)
        await site.runs("v2")
        assert [volume.epoch() for volume in site.volumes()] == [1, 1]


async def test_an_undo_waits_if_its_data_is_lost(autojump_clock, opened):
    async with opened() as site:
        before = await pass_an_update_with_new_values(site)
        site.undo_with_data(*before)
        site.lose("data")
        site.lose("logs")
        await site.until(lambda: "`edgek volume recover default/data`" in site.verdict().remedy)
        assert site.verdict().state == "Unsettled"
        assert "v1" not in dict(site.running())
        site.deploy("v2")
        await site.runs("v2")
        assert [volume.epoch() for volume in site.volumes()] == [1, 1]


async def test_an_undo_that_cannot_be_done_whole_is_not_done_in_part_later(autojump_clock, opened):
    async with opened() as site:
        site.undo_with_data(*await pass_an_update_with_new_values(site))
        site.edit_snapshots("logs", lambda taken: (evolve(t, epoch=0) for t in taken))
        await site.wait(20)
        site.deploy("v2")
        await site.runs("v2")
        site.lose("logs")
        await site.wait(20)
        assert [volume.epoch() for volume in site.volumes()] == [1, 1]


async def test_a_request_for_old_data_is_carried_out_once_whatever_runs_on_it(
    autojump_clock, opened
):
    async with opened() as site:
        revision = update_marks.revision_of(*site.snapshot.list(Pod))
        site.deploy("v2")
        await site.runs("v2")
        await site.passes()
        site.undo_with_data(revision, site.web.template())
        await site.until(lambda: site.volumes()[0].epoch() == 2)
        await site.runs("v2")
        await site.wait(10)
        assert site.volumes()[0].epoch() == 2
