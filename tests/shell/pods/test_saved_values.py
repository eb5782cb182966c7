"""A pod reads the saved values of its template, over a fake runtime."""

import trio
from attrs import evolve

from edgek.api.core import ConfigMap, Secret
from edgek.api.meta import ObjectMeta
from edgek.api.stored import saved_config, update_record
from edgek.controllers.runtime import writes
from edgek.projects.updates.probation import template_id
from tests.shell.pods.helpers import mounted, put, volume
from tests.shell.pods.images import create, record, web
from tests.support.pods.podman_rig import pod_document, running_rig


def variables(rig):
    id = rig.status("web").container_statuses[0].container_id.removeprefix("podman://")
    return rig.runtime.payloads[id]["env"]


async def test_files_and_variables_go_back_while_the_spec_has_another_template(
    tmp_path, autojump_clock
):
    async with running_rig(tmp_path) as rig:
        put(rig, "ConfigMap", "c", data={"a": "old"})
        put(rig, "Secret", "s", data={"A": "old"})
        used = volume({"configMap": {"name": "c"}}, envFrom=[{"secretRef": {"name": "s"}}])
        doc = pod_document("web", **used)
        spec = {"selector": {}, "template": {"spec": doc["spec"]}}
        owner = create(rig, "apps/v1", "Deployment", spec)
        doc["metadata"]["ownerReferences"] = [create(rig, "apps/v1", "ReplicaSet", spec, [owner])]
        rig.create(doc)
        await rig.until_phase("web", "Running")
        good, place, snapshot = web(rig).template(), mounted(rig), rig.cache.snapshot
        for obj in (snapshot.get(ConfigMap, "default", "c"), snapshot.get(Secret, "default", "s")):
            meta = ObjectMeta(name=saved_config.NAME_PREFIX + obj.key.name, namespace="default")
            marks = {saved_config.RECORD: saved_config.record_of(template_id(good), obj.key, obj)}
            owners = (writes.controller_of(web(rig)),)
            meta = evolve(meta, annotations=marks, owner_references=owners)
            rig.store.commit_now(
                [writes.create(Secret(metadata=meta, data=saved_config.data_of(obj)))]
            )

        put(rig, "ConfigMap", "c", data={"a": "new"})
        put(rig, "Secret", "s", data={"A": "new"})
        await rig.until(lambda: (place / "a").read_text() == "new")
        await trio.sleep(5)
        record(rig, update_record.PROBATION, good)
        await rig.until(lambda: (place / "a").read_text() == "old")
        rig.runtime.finish(rig.runtime.find("main").id, 1)
        await rig.until(lambda: rig.status("web").container_statuses[0].restart_count == 1)
        await rig.until(lambda: rig.status("web").container_statuses[0].state.running)
        assert variables(rig)["A"] == "old"

        record(rig, update_record.PASSED, good)
        await rig.until(lambda: (place / "a").read_text() == "new")
