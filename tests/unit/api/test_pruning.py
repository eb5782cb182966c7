"""The rule for an object that its source no longer lists, for the agent and for a command."""

import json
import subprocess
import sys

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.kinds import persistentvolume
from edgek.api.podspec import options, references
from edgek.api.relations import pruning
from edgek.api.stored import home, update_record
from tests.support.objects.prunekit import MARKED, deployment, pod, record, secret, template


def doc(kind, name="x", namespace="default", meta=(), **spec):
    meta = {"name": name, "namespace": namespace, "uid": f"{kind}-{name}", **dict(meta)}
    return {"kind": kind, "metadata": meta, "spec": spec}


def owned(owner):
    return {"ownerReferences": [{"kind": owner["kind"], "uid": owner["metadata"]["uid"]}]}


def noted(key, value):
    return secret("x", annotations={key: value})


def updated(*records):
    web = deployment("web", "new")
    web["metadata"]["annotations"] = {k: v for one in records for k, v in one.items()}
    return web


def kept(it, others=(), *, agent, **more):
    def docs(kind, namespace):
        found = (d for d in (it, *others) if d["kind"] == kind)
        return [d for d in found if namespace in ("", d["metadata"]["namespace"])]

    def is_empty(name):
        return all(other["metadata"]["namespace"] != name for other in others)

    found = pruning.why_kept(
        it, pruning.PruningView(docs, is_empty=is_empty if agent else None, **more)
    )
    assert found is None or (found.until if agent else found.why)
    return found and (found.until if agent else found.why)


MAP, SPACE, CLASS = doc("ConfigMap"), doc("Namespace", "default", ""), doc("StorageClass", "x", "")
FREE = doc(pruning.CLAIM, meta={"annotations": {home.HOME: "far"}})
BOUND = doc(pruning.CLAIM, volumeName="x")
REF = {"namespace": "default", "name": "x", "uid": BOUND["metadata"]["uid"]}
DISK = doc(pruning.VOLUME, "x", "", claimRef=REF, storageClassName="x")
MADE = doc(pruning.VOLUME, "x", "", {"annotations": dict.fromkeys(pruning.PROVISIONED, "1")})
PASSWORD = secret("x", labels={options.COMPOSE_PROJECT: "blog"})
RETENTION = {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}
SET = doc("StatefulSet", volumeClaimTemplates=[{}], **RETENTION)
WEB = doc("Deployment", "web", template=template("x"))
REPLICAS = doc("ReplicaSet", "r", meta=owned(WEB), replicas=1, template=template("x"))
JOB = doc("Job", template=template("x"))
DONE = {"status": {"conditions": [{"type": "Complete", "status": "True"}]}}
FLUX, ARGO = "kustomize.toolkit.fluxcd.io/", "argocd.argoproj.io/sync-options"
GOOD = "the last good template of Deployment web"


@pytest.mark.parametrize(
    ("it", "others", "more", "by_agent", "by_command"),
    [
        (MAP, [], {}, None, None),
        (BOUND, [], {}, "edgek delete pvc x -n default", "it is bound"),
        (FREE, [], {}, None, None),
        (FREE, [], {"behind": {"far"}, "unheard": True}, "node far", "not ready"),
        (FREE, [], {"behind": {"other"}}, None, None),
        (DISK, [BOUND], {}, "edgek delete pvc x", "may hold data"),
        (DISK, [], {}, None, "may hold data"),
        (MADE, [], {}, "edgek delete pv x", "may hold data"),
        (CLASS, [DISK, BOUND], {}, "edgek delete pvc x", "volumes may need it"),
        (CLASS, [], {}, None, "volumes may need it"),
        (SPACE, [BOUND], {}, "edgek delete pvc x", "everything in it"),
        (SPACE, [MAP], {}, "it is empty", "everything in it"),
        (SPACE, [], {}, None, "everything in it"),
        (SPACE, [MADE], {"unheard": True}, "other members", "everything in it"),
        (PASSWORD, [BOUND], {}, "edgek delete secret x", "never pruned"),
        (PASSWORD, [], {}, None, "never pruned"),
        (SET, [], {}, None, "its claims"),
        (SET, [doc("Member", "far", "")], {"behind": {"far"}}, "node far", "its claims"),
        (MAP, [doc(pruning.CLAIM, meta=owned(MAP))], {}, None, "its claims"),
        *((it, [], {}, "remove its mark", "marks it to stay") for it in (
            *MARKED, noted(f"{FLUX}prune", "Disabled"), noted(f"{FLUX}reconcile", "disabled"),
            noted(ARGO, "Prune=confirm"), noted(ARGO, "Delete=false"),
        )),
        (noted(f"{FLUX}prune", "enabled"), [], {}, None, None),
        (noted(ARGO, "PruneLast=true,Validate=false"), [], {}, None, None),
        (MAP, [pod("p", "x")], {}, "Pod p", "Pod p"),
        (MAP, [pod("p", "y"), pod("q", "x", "other")], {}, None, None),
        (secret("x"), [pod("p", "x")], {}, None, None),
        (MAP, [pod("p", "x") | {"status": {"phase": "Succeeded"}}], {}, None, None),
        (MAP, [pod("p", "x"), REPLICAS, WEB], {}, "Deployment web", "Deployment web"),
        (MAP, [doc("Pod", meta=owned(REPLICAS), **template("x")["spec"]), REPLICAS, WEB],
         {"going": ["Deployment-web"]}, None, None),
        (MAP, [REPLICAS], {}, "ReplicaSet r", "ReplicaSet r"),
        (MAP, [REPLICAS | {"spec": REPLICAS["spec"] | {"replicas": 0}}], {}, None, None),
        (MAP, [JOB], {}, "Job x", "Job x"),
        (MAP, [JOB | DONE], {}, None, None),
        (MAP, [doc("CronJob", jobTemplate={"spec": JOB["spec"]})], {}, "CronJob", "CronJob"),
        (MAP, [updated(record(2, update_record.PROBATION, "x"))], {}, GOOD, GOOD),
        (MAP, [updated(record(1, update_record.PASSED, "x"))], {}, GOOD, GOOD),
        (MAP, [updated(record(1, update_record.PASSED, "x"),
                       record(2, update_record.ROLLED_BACK, "y", "b"))],
         {}, GOOD, GOOD),
        (MAP, [updated(record(2, update_record.PROBATION, "x"),
                       record(2, update_record.PASSED, "new", "b"))],
         {}, None, None),
    ],
)  # fmt: skip
def test_why_an_object_stays(it, others, more, by_agent, by_command):
    for agent, words in ((True, by_agent), (False, by_command)):
        found = kept(it, others, agent=agent, **more)
        assert words in found if words else found is None


def test_every_way_to_name_configuration_counts():
    user = pod("p", "a")
    user["spec"] |= json.loads("""{
        "imagePullSecrets": [{"name": "pull"}],
        "initContainers": [{"name": "i", "envFrom": [{"secretRef": {"name": "b"}}], "env": [
            {"name": "C", "valueFrom": {"configMapKeyRef": {"name": "c", "key": "k"}}},
            {"name": "D", "valueFrom": {"secretKeyRef": {"name": "d", "key": "k"}}}]}],
        "volumes": [
            {"name": "1", "configMap": {"name": "e"}}, {"name": "2", "secret": {"secretName": "f"}},
            {"name": "3", "projected": {"sources": [
                {"configMap": {"name": "g"}}, {"secret": {"name": "h"}}]}}]}""")
    read = {(r.kind, r.name) for r in references.of_pod(structure_lenient(user).spec)}
    cluster = pruning.PruningView(lambda kind, _: [user] * (kind == "Pod"))
    assert len(read) == 8
    assert cluster.users("default").keys() == read | {("Secret", "pull")}


@pytest.mark.parametrize("phase", ["Succeeded", "Failed"])
def test_a_schedule_keeps_its_password_between_runs(phase):
    schedule = doc("BackupSchedule", "offsite", "", secretRef={"name": "x"})
    schedule["status"] = {"phase": phase}
    assert "BackupSchedule offsite" in kept(secret("x", "kube-system"), [schedule], agent=True)


def test_the_template_that_a_group_is_trying_keeps_its_configuration():
    ((key, text),) = record(2, update_record.PROBATION, "old").items()
    web = updated({key: json.dumps(json.loads(text) | {"new": template("x")})})
    assert "the pending template of Deployment web" in kept(MAP, [web], agent=True)


def test_it_repeats_constants_so_that_the_cli_need_not_import_attrs():
    made = {persistentvolume.PROVISIONED_BY, persistentvolume.EPOCH}
    repeated = pruning.HOME, pruning.PROJECT, pruning.UPDATE, pruning.PROVISIONED
    assert repeated == (home.HOME, options.COMPOSE_PROJECT, update_record.PREFIX, made)
    code = "import sys, edgek.procedures.manifests.pruning\n"
    code += "assert not {'attrs', 'trio'} & {*sys.modules}"
    subprocess.run([sys.executable, "-c", code], check=True)
