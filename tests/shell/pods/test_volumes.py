"""Volumes of pods that run: what they show follows its objects, and no container is restarted."""

from __future__ import annotations

import json
import threading
import time

import pytest
import trio

from edgek.api.apps import Deployment
from edgek.api.core import Secret
from edgek.api.kinds.pod import CONFIG_CURRENT
from edgek.api.meta import ObjectKey, get_condition
from edgek.api.stored import restarts
from edgek.cluster.store.api import Delete, Replace
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.host.mounts import staleness
from edgek.host.runtime.podman.payload import POD
from edgek.pods import actions
from edgek.status.behaviours import registry as behaviours
from tests.shell.pods.helpers import mounted, put, volume
from tests.shell.pods.images import create
from tests.support.pods.podman_rig import Rig, key, make_pod, pod_document, running_rig

OWN = {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}


async def test_a_changed_object_is_followed_without_a_restart(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        put(rig, "ConfigMap", "c", data={"a": "1"})
        put(rig, "Secret", "s", data={"b": "1"})
        sources = [{"configMap": {"name": "c"}}, {"secret": {"name": "s"}}]
        rig.create(pod_document("web", **volume({"projected": {"sources": sources}})))
        await rig.until_phase("web", "Running")
        place, calls = mounted(rig), list(rig.runtime.calls)
        put(rig, "ConfigMap", "c", data={"a": "2"})
        await rig.until(lambda: (place / "a").read_text() == "2")
        put(rig, "Secret", "s", data={"b": "2", "c": "3"})
        await rig.until(lambda: (place / "c").exists())
        assert (place / "b").read_text() == "2"
        assert rig.runtime.calls == calls, "the runtime was not even asked"
        assert rig.status("web").container_statuses[0].restart_count == 0


async def test_a_pods_new_labels_show(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web", **volume({"downwardAPI": {"items": [OWN]}})))
        await rig.until_phase("web", "Running")
        place = mounted(rig) / "labels"
        assert place.read_text() == ""
        document = dict(rig.store.get(key("web")) or {})
        document["metadata"] = {**document["metadata"], "labels": {"tier": "front"}}
        rig.store.commit_now([Replace(key("web"), document)])
        await rig.until(lambda: place.read_text() == 'tier="front"')


async def test_a_change_while_volumes_are_written_is_not_lost(tmp_path, monkeypatch):
    """The real clock: a thread is held in the middle of its work."""
    reached, go = threading.Event(), threading.Event()
    real = actions.prepare

    def slow(*args, **more):
        made = real(*args, **more)
        reached.set()
        assert go.wait(30)
        return made

    async with running_rig(tmp_path) as rig:
        put(rig, "ConfigMap", "c", data={"a": "1"})
        monkeypatch.setattr(actions, "prepare", slow)
        rig.create(pod_document("web", **volume({"configMap": {"name": "c"}})))
        await rig.until(reached.is_set)
        task = next(iter(rig.pods.workers.values()))
        before = task.state.volumes_version
        put(rig, "ConfigMap", "c", data={"a": "2"})
        await rig.until(lambda: task.state.volumes_version > before)
        go.set()
        await rig.until_phase("web", "Running")
        assert (mounted(rig) / "a").read_text() == "2"


async def test_an_immutable_object_is_read_once(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        put(rig, "ConfigMap", "sealed", data={"a": "1"}, immutable=True)
        put(rig, "ConfigMap", "open", data={"b": "1"})
        sources = [{"configMap": {"name": "sealed"}}, {"configMap": {"name": "open"}}]
        rig.create(pod_document("web", **volume({"projected": {"sources": sources}})))
        await rig.until_phase("web", "Running")
        place = mounted(rig)
        rig.store.commit_now([Delete(ObjectKey("ConfigMap", "default", "sealed"))])
        put(rig, "ConfigMap", "sealed", data={"a": "2"})
        put(rig, "ConfigMap", "open", data={"b": "2"})
        await rig.until(lambda: (place / "b").read_text() == "2")
        assert (place / "a").read_text() == "1"
        assert rig.events("FailedMount") == []


async def test_a_part_that_is_refused_is_tried_again(tmp_path, autojump_clock):
    """Who fills the volume tells nobody."""
    async with running_rig(tmp_path) as rig:
        rig.root.refuse = "app.db leads out of the volume"
        document = pod_document("web", **volume({"emptyDir": {}}))
        document["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = "app.db"
        rig.create(document)

        def refused() -> bool:
            statuses = rig.status("web").container_statuses
            waiting = statuses[0].state.waiting if statuses else None
            return waiting is not None and "leads out" in (waiting.message or "")

        await rig.until(refused)
        waiting = rig.status("web").container_statuses[0].state.waiting
        assert waiting is not None
        assert waiting.reason == "CreateContainerConfigError"
        rig.root.refuse = ""
        await rig.until_phase("web", "Running")
        assert mounted(rig).parts[-3:] == ("sub-path", "main", "0")


async def test_a_sub_path_waits_quietly_for_an_annotation(tmp_path, autojump_clock):
    room = {"fieldRef": {"fieldPath": "metadata.annotations['room']"}}
    spec = volume({"emptyDir": {}}, env=[{"name": "ROOM", "valueFrom": room}])
    spec["container"]["volumeMounts"][0]["subPathExpr"] = "$(ROOM)/x"
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web", **spec))
        await rig.until(lambda: bool(rig.events("Failed")))
        await trio.sleep(30)
        stored = rig.store.get(key("web")), rig.store.list("Event").docs
        await trio.sleep(600)
        assert (rig.store.get(key("web")), rig.store.list("Event").docs) == stored
        pod = rig.pod("web")
        rig.store.commit_now(edit(pod, with_annotations(pod, {"room": "a"})))
        monotonic = trio.current_time()
        await rig.until(lambda: bool(rig.root.asked))
        assert rig.root.asked[-1]["path"] == "a/x"
        assert trio.current_time() - monotonic < 20
        await rig.until_phase("web", "Running")
        verdict = behaviours.settled(pod, rig.cache.snapshot, time.time())
        assert 'missing value for "ROOM"' in verdict.reason
        assert verdict.remedy.startswith("set the label, annotation or key that ROOM is read from")


async def test_a_mount_that_the_host_refused_is_tried_again(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.root.refuse = "out of memory"
        rig.create(pod_document("web", **volume({"emptyDir": {"medium": "Memory"}})))
        await rig.until(lambda: bool(rig.events("FailedMount")))
        rig.root.refuse = ""
        await rig.until_phase("web", "Running")


async def test_a_path_of_the_host_that_comes_late_is_found(tmp_path, autojump_clock):
    """A disk that is mounted after the agent has started."""
    disk = tmp_path / "disk"
    async with running_rig(tmp_path) as rig:
        source = {"hostPath": {"path": str(disk), "type": "Directory"}}
        rig.create(pod_document("web", **volume(source)))
        await rig.until(lambda: bool(rig.events("FailedMount")))
        disk.mkdir()
        await rig.until_phase("web", "Running")
        (pin,) = rig.root.asked  # because the directory above it is writable
        assert (pin["volume"], pin["target"]) == (str(disk), str(mounted(rig)))


async def test_an_empty_dir_in_memory_is_mounted_by_root_once(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        memory = {"medium": "Memory", "sizeLimit": "2Mi"}
        rig.create(pod_document("web", **volume({"emptyDir": memory})))
        await rig.until_phase("web", "Running")
        place = mounted(rig)
        assert place.is_relative_to(rig.config.run_dir)
        assert rig.root.asked == [
            {"do": "memory", "target": str(place), "size": 2 << 20, "mode": 0o777, "gid": 0}
        ]


async def test_a_pod_over_its_limit_of_disk_is_evicted(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        full = volume({"emptyDir": {"sizeLimit": "1Mi"}}, command=["/bin/ignore-term"])
        rig.create(pod_document("hog", **full))
        modest = {"resources": {"limits": {"ephemeral-storage": "4Mi"}}}
        rig.create(pod_document("modest", **volume({"emptyDir": {}}, **modest)))
        await rig.until_phase("hog", "Running")
        await rig.until_phase("modest", "Running")
        rig.root.sizes = {"/empty-dir/v": 2 << 20, "/layers/": 1 << 20}
        await rig.until_phase("hog", "Failed")
        status = rig.status("hog")
        words = 'Usage of EmptyDir volume "v" exceeds the limit "1Mi". '
        assert (status.reason, status.message) == ("Evicted", words)
        assert rig.events("Evicted") == [words]
        await rig.until(
            lambda: {c.labels[POD] for c in rig.runtime.containers.values()} == {"modest"}
        )
        assert rig.status("modest").phase == "Running"
        rig.root.sizes["/logs/main"] = 2 << 20
        (tmp_path / "state" / "written").write_bytes(bytes(8 << 20))  # what makes it look again
        await rig.until_phase("modest", "Failed")
        assert "exceeds the total limit of containers 4Mi" in (rig.status("modest").message or "")


async def test_a_pod_that_cannot_be_called_what_it_should_be_says_so(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        long = {"hostname": "x" * 60, "subdomain": "db", "setHostnameAsFQDN": True}
        rig.create(pod_document("web", **long))
        await rig.until(lambda: bool(rig.events("FailedCreatePodSandBox")))
        assert "64 characters is the max" in rig.events("FailedCreatePodSandBox")[0]


async def test_volumes_belong_to_the_pods_group_before_they_are_seen(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        put(rig, "Secret", "s", data={"key": "1"})
        group = {"securityContext": {"fsGroup": 2000}}
        secret = {"secret": {"secretName": "s", "defaultMode": 0o400}}
        rig.create(pod_document("web", **volume(secret), **group))
        rig.create(pod_document("data", **volume({"emptyDir": {}}), **group))
        await rig.until_phase("web", "Running")
        await rig.until_phase("data", "Running")
        given = {one["do"]: one for one in rig.root.asked if one["mode"]}
        assert given["own"]["gid"] == 2000
        assert given["own"]["mode"] == 0o2777
        versions = [one for one in rig.root.asked if one["mode"] is None]
        assert [one["gid"] for one in versions] == [2000]
        groups = [p["groups"] for p in rig.runtime.payloads.values() if "groups" in p]
        assert groups == [["2000"]] * 2
        (file,) = rig.config.run_dir.rglob("..data/key")
        assert file.stat().st_mode & 0o777 == 0o440


async def test_selinux_labels_go_to_all_that_edgek_makes_and_never_to_a_host_path(
    tmp_path, autojump_clock
):
    sources = {
        "host": {"hostPath": {"path": str(tmp_path / "data")}},
        "empty": {"emptyDir": {}},
        "own": {"downwardAPI": {"items": [OWN]}},
    }
    mounts = [{"name": name, "mountPath": f"/{name}"} for name in sources]
    mounts += [{"name": n, "mountPath": f"/{n}-part", "subPath": "a"} for n in ("host", "empty")]
    volumes = [{"name": name, **source} for name, source in sources.items()]
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web", volumes=volumes, container={"volumeMounts": mounts}))
        await rig.until_phase("web", "Running")
        made = rig.runtime.payloads[rig.runtime.find("main").id]["mounts"]
    labelled = {m["destination"] for m in made if {"z", "Z"} & set(m["options"])}
    assert {m["destination"] for m in made} - labelled == {"/host", "/host-part"}
    assert labelled >= {"/empty", "/empty-part", "/own", "/etc/hosts", "/dev/termination-log"}


def older(rig: Rig) -> str:
    found = get_condition(rig.status("web").conditions, CONFIG_CURRENT)
    return found.message if found else ""


def reading(how: str) -> dict[str, object]:
    """The fields of a pod that reads the key "a" of the Secret "s" once."""
    if how == "env":
        source = {"secretKeyRef": {"name": "s", "key": "a"}}
        return {"container": {"env": [{"name": "A", "valueFrom": source}]}}
    items = {"items": [{"key": "a", "path": "dir/file"}]} if how == "item" else {}
    return {
        "volumes": [{"name": "v", "secret": {"secretName": "s", **items}}],
        "container": {
            "volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "dir" if items else "a"}]
        },
    }


@pytest.mark.parametrize("how", ["env", "subPath", "item"])
def test_only_the_keys_that_a_container_reads_once_count(how):
    def digests(pod, **data):
        return staleness.digests(pod, pod.spec.containers[0], lambda _: Secret(data=data))

    pod = make_pod(**reading(how))
    assert digests(pod, a="1", b="1") == digests(pod, a="1", b="2") != digests(pod, a="2", b="1")
    assert digests(make_pod(**volume({"secret": {"secretName": "s"}})), a="1") == {}


async def test_a_pod_says_while_it_runs_on_older_values(tmp_path, autojump_clock):
    rig, told = Rig(tmp_path), "container main runs on older values of Secret s than are stored"
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        put(rig, "Secret", "s", data={"a": "1"})
        rig.create(pod_document("web", **reading("env")))
        await rig.until_phase("web", "Running")
        assert not older(rig)
        put(rig, "Secret", "s", data={"a": "2"})
        await rig.until(lambda: older(rig) == told)
        put(rig, "Secret", "s", data={"a": "1"})
        await rig.until(lambda: not older(rig))
        rig.stop()
        put(rig, "Secret", "s", data={"a": "3"})
        await rig.start(nursery)  # Another agent knows what the container got.
        await rig.until(lambda: older(rig) == told)
        rig.runtime.finish(rig.runtime.find("main").id, 1)
        await rig.until(lambda: rig.status("web").container_statuses[0].restart_count == 1)
        await rig.until(lambda: rig.status("web").container_statuses[0].state.running)
        assert not older(rig)
        nursery.cancel_scope.cancel()


async def test_an_immutable_object_that_is_created_again_is_newer(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        put(rig, "ConfigMap", "c", data={"a": "1"}, immutable=True)
        rig.create(pod_document("web", container={"envFrom": [{"configMapRef": {"name": "c"}}]}))
        await rig.until_phase("web", "Running")
        assert not older(rig)
        rig.store.commit_now([Delete(ObjectKey("ConfigMap", "default", "c"))])
        put(rig, "ConfigMap", "c", data={"a": "2"}, immutable=True)
        await rig.until(lambda: older(rig).endswith("ConfigMap c than are stored"))


async def test_a_restarted_pod_waits_until_its_host_has_the_change(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        put(rig, "Secret", "s", data={"a": "1"})
        doc = pod_document("web", **volume({"secret": {"secretName": "s"}}))
        spec = {"selector": {}, "template": {"spec": doc["spec"]}}
        owner = create(rig, "apps/v1", "Deployment", spec)
        doc["metadata"]["ownerReferences"] = [create(rig, "apps/v1", "ReplicaSet", spec, [owner])]
        doc["metadata"]["annotations"] = {restarts.STAMP: "x"}
        await rig.until(lambda: rig.cache.snapshot.get(Deployment, "default", "web"))
        web = rig.cache.snapshot.get(Deployment, "default", "web")
        uid = rig.cache.snapshot.get(Secret, "default", "s").metadata.uid
        record = {"uid": owner["uid"], "stamp": "x", "versions": {"Secret s": f"{uid}/2"}}
        noted = with_annotations(web, {f"{restarts.PREFIX}n": json.dumps(record)})
        rig.store.commit_now(edit(web, noted))
        rig.create(doc)
        await rig.until(lambda: "receive the change of Secret s" in str(rig.status("web")))
        assert rig.status("web").phase == "Pending"
        put(rig, "Secret", "s", data={"a": "2"})
        await rig.until_phase("web", "Running")
        assert (mounted(rig) / "a").read_text() == "2"
