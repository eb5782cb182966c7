"""Workloads whose data is protected only in part, and claims that a rename has left behind."""

import json
from functools import partial

from tests.support.benches.rollbackkit import PROBATION_S, rollback_policy
from tests.support.objects.storagekit import claim_yaml, manifest, on
from tests.support.storage.offsitekit import backup_schedule, writer
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied, later, steps
from tests.unit.status.behaviours.delivered.cases_backupschedule import _ran


def app(*places, name="web", meta=None, read_only=()):
    """A Deployment on n1 that mounts these claims and host paths at /v0, /v1 and so on."""
    pod = writer(*places, **on("n1"))["spec"]
    mounts = pod["containers"][0]["volumeMounts"]
    for volume, mount, place in zip(pod["volumes"], mounts, places, strict=True):
        mount["readOnly"] = place in read_only
        if not place.startswith("/"):
            volume["persistentVolumeClaim"] = {"claimName": volume.pop("hostPath")["path"]}
    spec = {"selector": {"matchLabels": {"app": name}}, "strategy": {"type": "Recreate"}}
    spec["template"] = {"metadata": {"labels": {"app": name}}, "spec": pod}
    return manifest("Deployment", name, "apps/v1", meta, spec=spec)


def waiver(*places, **labels):
    spec = {"targets": {"selector": {"matchLabels": labels}}, "unprotected": list(places)}
    return manifest("WorkloadPolicy", "unprotected", "edgek.dev/v1", spec=spec)


def schedule(**spec):
    return json.dumps(backup_schedule(**spec))


def replica(claim):
    return manifest("VolumeReplica", claim, "edgek.dev/v1", spec={"claimName": claim})


partly = partial(
    Case, kind="Deployment", field="the protection of its data",
    when="A place lacks that"
    ". This holds for every workload but a Job.",
    healthy=applied(claim_yaml(), app("data", "/srv/web")), remedy="edgek data --waive /srv/web`",
)  # fmt: skip

CASES = (
    partly(
        broken=_ran(), words="/srv/web on node n1 of namespace default is in no backup",
        mended=_ran(paths=[{"node": "n1", "path": "/srv"}]),
    ),
    partly(
        broken=applied(rollback_policy(data="Restore"), wait_s=PROBATION_S + 1),
        words="would not be restored", mended=applied(waiver("/srv")),
    ),
    Case(
        kind="PersistentVolumeClaim", name="data", field="its name", state=WARNING,
        when="It is unused, and a newer one has its place.",
        healthy=steps(applied(claim_yaml(), app("data")), later(5)),
        broken=applied(claim_yaml("db"), app("db")), words="the new claim default/db has taken",
        remedy="edgek volume export default/data - | edgek volume import default/db - --replace",
        mended=applied(app("data")),
    ),
)  # fmt: skip
