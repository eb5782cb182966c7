"""What a backup lists of folders, and where a restore puts them."""

from pathlib import Path
from types import SimpleNamespace

import pytest
from attrs import evolve

from edgek.api.codec import structure_lenient
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import persistentvolumeclaim as pvc
from edgek.api.kinds.pod import RESTORED_WITHOUT
from edgek.cluster.cache.index import Index
from edgek.controllers.claims import folder_claims, problems
from edgek.controllers.scheduler.folders import needs
from edgek.errors import Conflict, NotFound
from edgek.host.mounts.folders import Folders, grant_step, to_grant
from edgek.storage.backup import folders, volumes
from edgek.storage.backup import old_folders as released
from edgek.storage.backup import plan as planning
from edgek.storage.operations import backups
from tests.support.storage.offsitekit import static_claim, writer

GRANT = "sudo edgek host folder {} --keep-owners"
NOW = 1_800_000_000


def old_node(folder="/srv/app", disk="/"):
    grant = {"type": "folder", "name": folder, "options": {"keeps": "owners", "disk": disk}}
    meta = {"name": "old", "uid": "uid-old"}
    return {"apiVersion": "v1", "kind": "Node", "metadata": meta, "status": {"grants": [grant]}}


def restore(*docs, with_data=("disk",), **moves):
    plan = planning.make(
        docs, node="new", namespace="", with_data=with_data, existing=lambda _: None,
        directory=lambda name, _: f"/{name}", token="t", moves=moves, now=NOW,
    )  # fmt: skip
    return plan, {write.key.name: structure_lenient(write.doc) for write in plan.writes}


def listing(docs):
    index = Index()
    for doc in docs:
        index.put(structure_lenient(doc))
    items, notes = volumes.listing(docs, index)
    return items, list(notes.values())


def test_a_backup_lists_folders_and_names_the_library_that_it_leaves_out():
    for is_project in (True, False):
        (item,), notes = listing(static_claim(project=is_project))
        assert (item["folder"], item["unasked"], notes) == ("/srv/app/data", not is_project, [])
    items, (note,) = listing(static_claim(read_only=True))
    assert items == []
    assert "left out; to include them: edgek annotate persistentvolumeclaim/data" in note


@pytest.mark.parametrize(
    ("moves", "path"),
    [({}, "/srv/app/data"), ({"/srv": "/a", "/srv/app": "/opt/shop"}, "/opt/shop/data")],
)
def test_a_projects_folder_goes_to_its_path_on_this_node(moves, path):
    _, made = restore(*static_claim(project=True), **moves)
    assert made.keys() == {"app", "data", "pvc-t-0-new"}
    claim, volume = made["data"], made["pvc-t-0-new"]
    assert (claim.folder(), claim.metadata.annotations[pvc.FOLDER_NODE]) == (path, "new")
    assert (claim.spec.volume_name, volume.is_provisioned()) == (volume.key.name, True)
    marks = volume.metadata.annotations
    assert (marks[pv.INTO_FOLDER], marks[pv.FROM_COPY]) == (path, pv.IN_DIRECTORY)


def test_a_volume_that_was_made_by_hand_keeps_its_name():
    _, made = restore(*static_claim(), **{"/srv": "/opt"})
    disk = made["disk"]
    assert (disk.path(), disk.node(), disk.is_folder()) == ("/opt/app/data", "new", True)
    assert disk.epoch() < made["pvc-t-0-new"].epoch()


def test_a_prefix_that_no_folder_has_is_refused():
    with pytest.raises(NotFound, match="no folder to restore in /srv/ap"):
        restore(*static_claim(), **{"/srv/ap": "/opt"})


def test_the_grant_that_this_node_lacks_is_named():
    def needed(*docs, own=(), denied=(), **moves):
        plan, _ = restore(*static_claim(), *docs, **moves)
        return folders.grant_commands(plan.targets, Folders(own), denied)

    assert needed(old_node()) == [GRANT.format("/srv/app")]
    assert needed(old_node(), **{"/srv/app": "/opt/a b"}) == [GRANT.format("'/opt/a b'")]
    assert needed(old_node(), **{"/srv/app/data": "/opt/db"}) == [GRANT.format("/opt/db")]
    assert needed(old_node(), own=structure_lenient(old_node("/srv")).status.grants) == []
    assert needed() == []
    assert needed(denied={Path("/srv/app/data")}) == [GRANT.format("/srv/app/data")]


def test_a_disk_that_is_not_mounted_is_refused_unless_the_place_is_named():
    docs = *static_claim("/mnt/ssd/app/data"), old_node("/mnt/ssd/app", "/mnt/ssd")
    targets = restore(*docs)[0].targets
    with pytest.raises(Conflict, match="a disk at /mnt/ssd, and none is mounted there"):
        folders.check_disks(targets, {"/"}.__contains__)
    folders.check_disks(targets, {"/mnt/ssd"}.__contains__)
    folders.check_disks(restore(*docs, **{"/mnt/ssd": "/mnt/ssd"})[0].targets, {"/"}.__contains__)


def test_what_the_backup_lacks_is_marked_and_named():
    pod = writer("/srv/a", "/var/run/docker.sock")
    pod["metadata"] |= {"name": "other", "uid": "uid-other"}
    plan, made = restore(*static_claim(project=True), pod, with_data=())
    assert made["other"].metadata.annotations[RESTORED_WITHOUT] == "/srv/a"
    assert made["disk"].metadata.annotations[pv.RESTORED_WITHOUT_DATA] == "true"
    assert "wait while there are no files in /srv/a" in plan.notes[0]
    assert "has no data for claim default/data" in plan.warnings[0]


@pytest.mark.parametrize("has_moved", [False, True])
def test_the_folder_of_an_ended_project_is_neither_named_nor_restored(has_moved):
    released, _, _ = static_claim(project=True)
    if has_moved:
        released["metadata"]["name"] = "folder-uid-data-old-e2"
        released["metadata"]["annotations"][pv.EPOCH] = "3"
        released["spec"]["storageClassName"] = "local"
    assert listing([released]) == ([], [])
    plan, made = restore(released, with_data=())
    assert (made, plan.warnings) == ({}, [])


def test_the_volume_of_a_deleted_claim_is_not_named_as_missing_data():
    released, _, _ = static_claim(project=False)
    plan, made = restore(released, with_data=())
    assert made["disk"].metadata.annotations[pv.RESTORED_WITHOUT_DATA] == "true"
    assert plan.warnings == []


def indexed(made):
    """The store would give the claim its uid."""
    index, claim = Index(), made["data"]
    made["data"] = evolve(claim, metadata=evolve(claim.metadata, uid="uid-data"))
    for each in made.values():
        index.put(each)
    return index


@pytest.mark.parametrize("with_data", [(), ("disk",)])
def test_an_old_volume_does_not_make_the_former_clusters_backups_foreign(with_data):
    docs = static_claim()
    docs[0]["metadata"]["creationTimestamp"] = "2020-01-01T00:00:00Z"
    _, made = restore(*docs, with_data=with_data)
    made.pop("pvc-t-0-new", None)  # The store dates a filled volume anew.
    context = SimpleNamespace(cache=SimpleNamespace(snapshot=indexed(made)))
    assert backups.began_at(made["data"], [], context) == NOW


def test_a_folder_that_the_backup_lacks_can_be_given_to_this_node():
    def said(docs):
        plan, made = restore(*docs, with_data=())
        assert made["disk"].node() == "old"  # That host may still join, with the real files.
        index = indexed(made)
        return plan.warnings[0], problems.why_lost(made["data"], index)

    docs = static_claim(project=True)
    take = f"`edgek annotate persistentvolume/disk {pv.NODE}=new --overwrite`"
    assert all(f"/srv/app/data on node new, and run {take}" in text for text in said(docs))
    term = {"matchExpressions": [{"key": folders.HOSTNAME, "operator": "In", "values": ["old"]}]}
    docs[0]["spec"]["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    assert not any("annotate" in text for text in said(docs))


def test_later_messages_name_the_grant_of_the_restore():
    docs = *static_claim(project=True), old_node()
    volume = restore(*docs, **{"/srv/app": "/opt/shop"})[1]["pvc-t-0-new"]
    assert to_grant(volume, Path("/opt/shop/data")) == Path("/opt/shop")
    assert to_grant(volume, Path("/opt/other")) == Path("/opt/other")
    _, made = restore(*docs, with_data=())
    assert GRANT.format("/srv/app") in grant_step(made["disk"]).text()
    assert [n.command for n in needs(made["app"], indexed(made))] == [GRANT.format("/srv/app")]


async def over_folder(docs, *left, node="old", is_filled=True, moves=()):
    """Plan the restore of a namespace whose deleted claim has `left` these volumes."""

    async def has_files(path):
        return is_filled and path == "/srv/app/data"

    index = Index()
    for doc in left:
        index.put(structure_lenient(doc))
    docs, said = await released.reuse_folders(
        docs, index, has_files, namespace="default", node=node, moves=dict(moves)
    )
    plan, made = restore(*docs)
    return bool(plan.filled), made["data"], " ".join(said)


async def test_a_deleted_claims_folder_is_taken_as_it_is():
    docs = static_claim(project=True)
    is_restored, claim, said = await over_folder(docs, docs[0])
    assert (is_restored, folder_claims.is_new(claim)) == (False, True)
    assert "/srv/app/data is not restored" in said
    docs = static_claim()
    is_restored, claim, said = await over_folder(docs, docs[0])
    assert (is_restored, claim.spec.volume_name, claim.is_decided()) == (False, "disk", False)
    assert "edgek patch pv disk" in said


async def test_a_folder_that_is_empty_stale_or_elsewhere_is_not_taken():
    docs = static_claim(project=True)
    volume = docs[0]
    marks = {pv.NODE: "other", pv.EPOCH: "2", pv.PROVISIONED_BY: "edgek"}
    newer = {**volume, "metadata": {"name": "newer", "uid": "uid-newer", "annotations": marks}}
    assert (await over_folder(docs, volume, is_filled=False))[0]
    assert (await over_folder(docs, volume, moves={"/srv": "/opt"}))[0]
    assert (await over_folder(docs, volume, newer))[0]
    is_restored, _, said = await over_folder(docs, volume, node="new")
    assert (is_restored, "on node old, which may be newer" in said) == (True, True)
