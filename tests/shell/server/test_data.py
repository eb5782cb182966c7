"""`edgek data` gives the age of copies that exist, and says when it cannot know."""

import json
from types import SimpleNamespace

import pytest
import trio.testing

from edgek.api.kinds.persistentvolume import INTO_FOLDER, ONLY
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT, COMPOSE_UNGRANTED
from edgek.api.saved_path import check_tags
from edgek.cli.output import status_page
from edgek.cluster.store.api import Create, PutStatus
from edgek.errors import Unavailable
from edgek.server.native.recovery import data
from edgek.storage.offsite.layout import FORMER_CLAIM, Saved
from tests.support.objects.memberkit import node
from tests.support.server.serverkit import serving
from tests.support.storage.offsitekit import backup_schedule, static_claim, writer

NOW, HOUR = 1_800_000_000, 3600
TAKEN = {"namespace": "default", "claim": "db", "name": "s", "takenAt": "2027-01-15T03:00:00Z"}


def point(name, age_s, part, cluster="one"):
    tags = "point", f"cluster={cluster}", f"part={name}"
    return [Saved(name, NOW - age_s, "", (part,)), Saved(f"p{name}", NOW - age_s, "", tags)]


async def remote(_node):
    near, far = trio.testing.memory_stream_pair()
    body = json.dumps({"items": [TAKEN], "silent": []}).encode()
    await far.send_all(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))
    return near


async def test_only_copies_of_this_cluster_and_this_claim_count(monkeypatch):
    async def listing(*_):
        if not saved:
            raise Unavailable("it is not mounted")
        return saved

    monkeypatch.setattr(data.sender, "listing", listing)
    monkeypatch.setattr(data.sender.Access, "of", lambda *_: None)
    monkeypatch.setattr(data.cluster_events, "others", lambda *_: ("n2",))
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim"}
    claim["metadata"] = {"name": "db", "namespace": "default"}
    schedule = backup_schedule(paths=[{"node": "n1", "path": path} for path in ("/a", "/b")])
    options = {"remote": remote, "now": lambda: NOW, "pod_io": SimpleNamespace(start_as_root=None)}
    cluster = SimpleNamespace(describe=lambda: {"cluster": "one"})
    async with serving(cluster=cluster, **options) as world:
        for doc in (claim, schedule, writer("/a/x", "/b", "/c", "/d", nodeName="n1")):
            meta = doc["metadata"]
            key = ObjectKey(doc["kind"], meta.get("namespace", ""), meta["name"])
            await world.store.commit([Create(key, doc)])
        uid = world.store.list(claim["kind"]).docs[0]["metadata"]["uid"]
        saved = [
            *point("1", 7 * HOUR, f"origin={uid}:1"), *point("2", HOUR, "origin=earlier:1"),
            *point("3", 4 * HOUR, "path=n1:/a"), *point("4", HOUR, "path=n1:/b", "other"),
            *point("5", 9 * HOUR, "path=n1:/c"), Saved("draft", NOW, "", ("path=n1:/d",)),
        ]  # fmt: skip
        client, path = await world.client(), "/apis/edgek.dev/v1/data?namespace=default"
        answer = (await client.ask("GET", path)).json()
        assert [(row[1], row[-3], row[-1]) for row in answer["table"][1:]] == [
            ("db", "5h", "7h"),
            ("/a/x", "none", "4h (not crash-consistent)"),
            ("/b", "none", "not yet (not crash-consistent)"),
            ("/c", "none", "9h (no longer scheduled)"),
            ("/d", "none", "none"),
        ]
        assert '  - {"node": "n1", "path": "/d"}' in answer["notes"]
        tags = "path=n1:/a", *check_tags([], ["/a/x"])
        saved += [Saved("6", NOW - HOUR, "", tags), point("6", HOUR, "")[1]]
        assert (await client.ask("GET", path)).json()["items"][1]["lastBackup"] is None
        saved.clear()
        answer = (await client.ask("GET", path)).json()
        assert answer["table"][1][-1] == "scheduled"
        assert answer["warnings"][0].endswith("nightly are unknown: it is not mounted")
        status = (await client.ask("GET", "/apis/edgek.dev/v1/status")).json()
    assert "5 places, 2 without scheduled backups" in "".join(status_page.lines(status))


@pytest.mark.parametrize(
    ("repository", "age_s", "shown", "is_known"),
    [
        ("/mnt/backup", None, "scheduled", False),
        ("/mnt/backup", 9 * HOUR, "9h", False),
        ("/mnt/backup", 4 * HOUR, "4h", True),
        ("sftp:me@nas:backup", None, "not yet", True),
    ],
)
async def test_a_folder_that_lacks_the_last_backup_does_not_show_that_there_is_none(
    monkeypatch, repository, age_s, shown, is_known
):
    async def listing(*_):
        return point("1", age_s, "path=n1:/a") if age_s else []

    monkeypatch.setattr(data.sender, "listing", listing)
    monkeypatch.setattr(data.sender.Access, "of", lambda *_: None)
    schedule = backup_schedule(repository=repository, paths=[{"node": "n1", "path": "/a"}])
    status = {"repository": repository, "lastSuccessTime": times.epoch_to_wire(NOW - 4 * HOUR)}
    options = {"now": lambda: NOW, "pod_io": SimpleNamespace(start_as_root=None)}
    cluster = SimpleNamespace(describe=lambda: {"cluster": "one"})
    async with serving(cluster=cluster, **options) as world:
        key = ObjectKey("BackupSchedule", "", "nightly")
        pod = Create(ObjectKey("Pod", "default", "app"), writer("/a", nodeName="n1"))
        await world.store.commit([node("n1"), node("n2"), pod, Create(key, schedule)])
        await world.store.commit([PutStatus(key, status)])
        answer = (await (await world.client()).ask("GET", "/apis/edgek.dev/v1/data")).json()
    assert answer["table"][1][-1] == f"{shown} (not crash-consistent)"
    assert answer["items"][0]["lastBackupKnown"] == is_known
    assert any("lacks the last backup" in each for each in answer["warnings"]) != is_known


@pytest.mark.parametrize("saves", ["true", "false"])
async def test_a_folder_with_a_claim_needs_no_path_in_a_schedule(monkeypatch, saves):
    async def unread(_):
        return [], ["unknown"]

    monkeypatch.setattr(data, "_backups", unread)
    schedule = backup_schedule()
    schedule["metadata"]["annotations"] = {"edgek.dev/folders": saves}
    volume, claim, pod = static_claim(project=True)
    async with serving() as world:
        for doc in (claim, volume, pod, schedule):
            meta = {name: value for name, value in doc["metadata"].items() if name != "uid"}
            key = ObjectKey(doc["kind"], meta.get("namespace", ""), meta["name"])
            await world.store.commit([Create(key, {**doc, "metadata": meta})])
        answer = (await (await world.client()).ask("GET", "/apis/edgek.dev/v1/data")).json()
    notes = "\n".join(answer["notes"])
    assert answer["table"][1][-1] == ("scheduled" if saves == "true" else "none")
    assert ("edgek.dev/folders=true" in notes, "`paths`" in notes) == (saves == "false", False)


async def test_a_project_without_its_grant_is_told_that_one_grant():
    doc = writer("/home/pi/blog/data", "/home/pi/blog/files", "/mnt/media", nodeName="n1")
    meta = doc["metadata"]
    meta |= {"labels": {COMPOSE_PROJECT: "a"}, "annotations": {COMPOSE_UNGRANTED: "/home/pi/blog"}}
    async with serving() as world:
        await world.store.commit([Create(ObjectKey(doc["kind"], "default", meta["name"]), doc)])
        answer = (await (await world.client()).ask("GET", "/apis/edgek.dev/v1/data")).json()
    outside, inside, unsaved = answer["notes"]
    assert unsaved.startswith("No copy has the files that a container writes outside")
    assert outside.startswith("To protect /mnt/media like")
    assert inside.endswith("folder /home/pi/blog --keep-owners`, then apply the project again.")


async def test_data_that_waits_for_its_folder_names_it():
    volume, claim, _ = static_claim(project=True)
    volume["metadata"]["annotations"] |= {INTO_FOLDER: "/srv/app", ONLY: "a.conf"}
    async with serving() as world:
        for doc in (claim, volume):
            meta = {name: value for name, value in doc["metadata"].items() if name != "uid"}
            key = ObjectKey(doc["kind"], meta.get("namespace", ""), meta["name"])
            await world.store.commit([Create(key, {**doc, "metadata": meta})])
        answer = (await (await world.client()).ask("GET", "/apis/edgek.dev/v1/data")).json()
    assert "default/data waits to be put at /srv/app/a.conf on old" in answer["notes"][0]


def test_a_restored_claim_has_only_the_backups_of_its_source_up_to_the_restore():
    marks = {FORMER_CLAIM: f"old {NOW}"}

    def counts(time, uid):
        return Saved("1", time, "", (f"origin={uid}:1",)).is_former_copy_of(marks)

    assert counts(NOW - HOUR, "old")
    assert not counts(NOW + HOUR, "old")
    assert not counts(NOW - HOUR, "older")
