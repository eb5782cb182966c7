"""Which mounts are places with data, and what protects them."""

import json
from types import SimpleNamespace

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.container import Container
from edgek.api.kinds.backupschedule import FOLDERS, BackupPath
from edgek.api.kinds.persistentvolumeclaim import BACK_UP
from edgek.api.kinds.pod import UNKEPT_PATHS, VOLUMES_KEPT, unkept_message, unkept_paths
from edgek.cluster.cache.index import Index
from edgek.controllers.storage import places
from edgek.pods.options.container import image_volumes
from tests.support.objects import storagekit as kit
from tests.support.storage.offsitekit import backup_schedule, static_claim, writer


def listed(*docs):
    index = Index()
    for doc in docs:
        index.put(structure_lenient(doc))
    return places.of(index)


@pytest.mark.parametrize(
    "path",
    ["/", "/dev/dri", "/run/dbus", "/var/run/x", "/srv/a.sock", "/etc/localtime", "/lib/modules"],
)
def test_a_system_path_is_no_data(path):
    assert listed(writer(path)) == []


@pytest.mark.parametrize("path", ["/devel", "/etc/acme", "/run/media/pi/usb", "/library", "/tmp/a"])
def test_any_other_path_is_data(path):
    assert [(p.kind, p.name) for p in listed(writer(f"{path}/"))] == [("folder", path)]


def test_only_what_is_written_counts():
    pod = writer("/read", "/socket", "/srv", "/unmounted", "/nfs")
    volumes, mounts = pod["spec"]["volumes"], pod["spec"]["containers"][0]["volumeMounts"]
    mounts[0]["readOnly"], volumes[1]["hostPath"]["type"] = True, "Socket"
    mounts[2]["subPath"], volumes[4] = "db", {"name": "v4", "nfs": {"server": "nas", "path": "/a"}}
    del mounts[3]
    grants = [{"type": "share", "name": "nas", "options": {"source": "nas:/"}}]
    node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n"}}
    folder, share = listed(pod, node | {"status": {"grants": grants}})
    assert (folder.name, share.name, share.path) == ("/srv/db", "nas:/a", "/mnt/edgek-shares/nas/a")


def test_a_workload_without_pods_still_has_its_folder():
    template = {"spec": writer("/srv/a", nodeName="n1")["spec"]}
    meta = {"name": "w", "namespace": "default"}
    stopped = {"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": template}}
    job = {"schedule": "@daily", "jobTemplate": {"spec": {"template": template}}}
    cron = {"apiVersion": "batch/v1", "kind": "CronJob", "spec": job}
    (place,) = listed(stopped | {"metadata": meta}, cron | {"metadata": meta})
    assert (place.node, [key.kind for key in place.users]) == ("n1", ["CronJob", "Deployment"])


def test_the_volumes_of_an_image_are_read_from_what_its_node_says():
    _, paths = image_volumes(Container(name="c"), SimpleNamespace(volumes=("/a", "/b c")))
    said = unkept_message("c", paths)
    assert unkept_paths({UNKEPT_PATHS: "/a\n/b, c"}) == ["/a", "/b, c"]
    status = {"conditions": [{"type": VOLUMES_KEPT, "status": "False", "message": said}]}
    found = listed(writer() | {"status": status})
    assert [(p.kind, p.name) for p in found] == [("image volume", "/a"), ("image volume", "/b c")]


@pytest.mark.parametrize(
    ("node", "path", "suspend", "is_saved"),
    [
        ("n1", "/srv/data", False, True), ("n1", "/srv/", False, True), ("n1", "/", False, True),
        ("n2", "/srv", False, False), ("n1", "/srv/da", False, False),
        ("n1", "/srv/data/part", False, False), ("n1", "/srv", True, False),
    ],
)  # fmt: skip
def test_a_schedule_saves_a_folder_within_its_paths(node, path, suspend, is_saved):
    schedule = backup_schedule(paths=[{"node": node, "path": path}], suspend=suspend)
    (place,) = listed(writer("/srv/data", nodeName="n1"), schedule)
    assert place.schedules == ("nightly",) * is_saved


def test_a_schedule_leaves_out_static_volumes_and_claims_that_it_does_not_select():
    cluster, marked = kit.three_nodes(), {"labels": {"save": "yes"}}
    cluster.apply(kit.volume_yaml(on=["n1"], storageClassName=""))
    cluster.apply(kit.claim_yaml("static", marked, storageClassName=""))
    for name, meta in (("saved", marked), ("other", None), ("unbound", None)):
        cluster.apply(kit.claim_yaml(name, meta))
    spec = kit.pod_spec("static", "saved", "other")
    mounts = [{"name": v["name"], "mountPath": f"/{v['name']}"} for v in spec["volumes"]]
    spec["containers"][0]["volumeMounts"] = mounts
    cluster.apply(kit.manifest("Pod", "app", spec=spec))
    cluster.apply(json.dumps(backup_schedule(selector={"matchLabels": marked["labels"]})))
    cluster.settle()
    found = places.of(cluster.snapshot)
    assert {p.name: (p.kind, bool(p.schedules)) for p in found} == {
        "saved": ("claim", True), "other": ("claim", False), "unbound": ("claim", False),
        "static": ("static volume", False),
    }  # fmt: skip
    (schedule,) = cluster.snapshot.list(places.BackupSchedule)
    assert [places.sentence(*gap) for gap in places.gaps_of(schedule, cluster.snapshot)] == [
        "the claim default/other is left out",
        "the static volume of the claim default/static is left out",
    ]
    assert found[-1].is_below(BackupPath(node="n1", path="/srv"))


def mounted_by_path(path, *, waived, marks=()):
    """Return the places of a project whose claim for /srv/media has lost its user."""
    volume, claim, _ = static_claim("/srv/media", project=True, marks=marks)
    policy = {
        "apiVersion": "edgek.dev/v1",
        "kind": "WorkloadPolicy",
        "metadata": {"name": "unprotected", "namespace": "default"},
        "spec": {"targets": {"selector": {}}, "unprotected": [path] * waived},
    }
    schedule = backup_schedule()
    schedule["metadata"]["annotations"] = {FOLDERS: "true"}
    return listed(volume, claim, writer(path, nodeName="old"), policy, schedule)


@pytest.mark.parametrize(("marks", "schedules"), [({BACK_UP: "false"}, ()), ({}, ("nightly",))])
def test_a_waived_folder_and_its_earlier_claim_are_one_place(marks, schedules):
    (place,) = mounted_by_path("/srv/media", waived=True, marks=marks)
    assert (place.name, place.waived, place.schedules) == ("data", True, schedules)
    assert [key.name for key in place.users] == ["app"]


@pytest.mark.parametrize(("path", "waived"), [("/srv/media", False), ("/srv/media/films", True)])
def test_a_claim_hides_no_folder_that_is_not_waived_or_has_another_path(path, waived):
    folder, earlier = mounted_by_path(path, waived=waived)
    assert (folder.name, folder.waived, earlier.name, earlier.users) == (path, waived, "data", ())
