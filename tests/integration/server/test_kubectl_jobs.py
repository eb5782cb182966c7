"""Jobs and CronJobs with real kubectl."""

import json

from edgek.agent.peers import imports
from edgek.api.meta import ObjectKey
from edgek.api.records import PREFIX, records_in
from edgek.cluster.store.api import Replace
from edgek.config import Config
from edgek.controllers.runtime.disruptions import DISRUPTED, TRACKING
from tests.fakes.store import MemoryStore
from tests.support.objects.jobkit import job_doc
from tests.support.server.kubectl import kubectl, pytestmark  # noqa: F401

# ruff: noqa: F811


async def test_create(kubectl):
    await kubectl("create", "job", "once", "--image=img:1", "--", "echo", "hi")
    await kubectl("create", "cronjob", "tick", "--image=img:1", "--schedule=*/5 * * * *")
    await kubectl("create", "job", "now", "--from=cronjob/tick")
    assert "Controlled By:" in await kubectl("describe", "job", "now")
    assert "*/5 * * * *" in await kubectl("describe", "cj", "tick")
    assert "0/1" in await kubectl("get", "job", "once")
    await kubectl.world.put_pod(
        "once-1", status={"phase": "Succeeded"}, labels={"batch.kubernetes.io/job-name": "once"}
    )
    assert await kubectl("logs", "job/once") == "hello\n"
    never = await kubectl("create", "cj", "never", "--image=i", "--schedule=0 0 30 2 *", code=1)
    assert "would never run" in never
    await kubectl("patch", "cj", "tick", "-p", '{"spec": {"suspend": true}}')
    await kubectl("delete", "job/once", "cj/tick")


async def test_a_job_from_a_cron_job_may_use_every_field(kubectl):
    container = {
        "name": "c",
        "image": "img:1",
        "env": [{"name": "A", "valueFrom": {"secretKeyRef": {"name": "s", "key": "k"}}}],
        "resources": {"limits": {"memory": "64Mi"}},
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "securityContext": {"runAsUser": 0, "allowPrivilegeEscalation": False},
    }
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]
    pod = {"restartPolicy": "Never", "containers": [container], "volumes": volumes}
    template = {"spec": {"backoffLimit": 0, "template": {"spec": pod}}}
    cron = {
        **job_doc("tick"),
        "kind": "CronJob",
        "spec": {"schedule": "@daily", "jobTemplate": template},
    }
    await kubectl("apply", "-f", "-", stdin=json.dumps(cron).encode())
    await kubectl("create", "job", "now", "--from=cronjob/tick")
    same = {**job_doc("same"), **template}
    await kubectl("apply", "-f", "-", stdin=json.dumps(same).encode())
    now, same = (kubectl.world.store.get(ObjectKey("Job", "default", n)) for n in ("now", "same"))
    assert now["spec"]["backoffLimit"] == 0
    assert now["spec"]["template"]["spec"] == same["spec"]["template"]["spec"]


async def test_only_the_controller_changes_a_record_and_a_copy_has_none(kubectl):
    store, key, record = (
        kubectl.world.store,
        ObjectKey("Job", "default", "work"),
        {PREFIX + "n": "{}"},
    )
    manifest = json.dumps(job_doc()).encode()
    await kubectl("apply", "-f", "-", stdin=manifest)
    doc = store.get(key)
    annotations = {**doc["metadata"]["annotations"], **record}
    await store.commit(
        [Replace(key, {**doc, "metadata": {**doc["metadata"], "annotations": annotations}})]
    )
    assert "unchanged" in await kubectl("apply", "-f", "-", stdin=manifest)
    await kubectl("apply", "--server-side", "-f", "-", stdin=manifest)
    await kubectl("replace", "-f", "-", stdin=manifest)
    await kubectl("annotate", "job/work", f"{PREFIX}n-", f"{PREFIX}other=x")
    assert records_in(store.get(key)["metadata"]["annotations"]) == record

    joined = MemoryStore()
    await imports._create_missing(
        [imports._portable(store.get(key))], joined, Config(node_name="n")
    )
    assert records_in(joined.get(key)["metadata"]["annotations"]) == record

    copy = json.loads(await kubectl("get", "job/work", "-o", "json"))
    copy["metadata"] = {"name": "copy", "annotations": copy["metadata"]["annotations"]}
    made = json.loads(
        await kubectl("create", "-o", "json", "-f", "-", stdin=json.dumps(copy).encode())
    )
    assert not records_in(made["metadata"]["annotations"])
    assert made["spec"]["selector"] == {"matchLabels": {"batch.kubernetes.io/job-name": "copy"}}


async def test_an_eviction_marks_a_jobs_pod_as_disrupted(kubectl):
    key = ObjectKey("Pod", "default", "pod")
    await kubectl("patch", "pod/pod", "-p", json.dumps({"metadata": {"finalizers": [TRACKING]}}))
    path = "/api/v1/namespaces/default/pods/pod/eviction"
    await kubectl("create", "--raw", path, "-f", "-", stdin=b"{}")
    meta = kubectl.world.store.get(key)["metadata"]
    assert meta["annotations"][DISRUPTED] == "EvictionByEvictionAPI"
    assert "deletionTimestamp" in meta
