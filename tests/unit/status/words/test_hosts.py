"""What the owners of projects and of manifests read about a lost host or its disk."""

import io
import json

import pytest

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.node import DISKS_HAVE_ROOM, PART_TIME, PATH, USED_BY, USED_BY_CLAIM, USER
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.pod import Pod
from edgek.api.meta import Condition
from edgek.cli.cluster import members
from edgek.cluster.store.api import PutStatus
from edgek.controllers.nodes import disk_pressure
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.status.behaviours.registry import summary
from edgek.status.explain.hosts import shortages
from edgek.status.words.translate import message_of
from edgek.storage.layout import on_disk
from edgek.util import files
from edgek.util.classes import evolve
from tests.support import command_lines
from tests.support.objects import storagekit as kit
from tests.support.objects.compose import Result

FILE = """
name: default
services: {db: {image: "app:1", restart: always, ports: ["8080:80"], volumes: ["rows:/rows"]}}
volumes: {rows: {}}
"""
FULL = {
    "type": DISKS_HAVE_ROOM,
    "status": "False",
    "message": "0 B are free on the disk of /data. "
    "The largest users: claim default/rows (9 GiB), other files (1 GiB)",
    "facts": {PATH: "/data", USED_BY: USED_BY_CLAIM, USER: "default/rows"},
}


def site():
    cluster = kit.three_nodes()
    cluster.apply(*map(json.dumps, Result(FILE, node="n2").docs.values()))
    cluster.serve()
    return cluster


def told(cluster, may=lambda *_: True):
    causes = summary(cluster.snapshot, cluster.now).causes
    cause = next(it for it in causes if it.source.kind == "Node")
    message = message_of(cause, cluster.snapshot, cluster.now, may)
    for step in message["steps"]:
        command_lines.check(step["command"])
    return message


def refuse_writes(cluster, error, *more):
    refusal = {"status": "False", "reason": "DiskRefusesWrites"}
    refusal["message"] = f"commit: the disk of /store refuses writes: {error}"
    conditions = [refusal | {"type": "Ready"}, refusal | {"type": "StoreReady"}, *more]
    kit.report(cluster, "n2", conditions=conditions)


@pytest.mark.parametrize("make", [site, kit.three_nodes])
@pytest.mark.parametrize("more", [[], [FULL]])
@pytest.mark.parametrize("error", ["Read-only file system", "Input/output error"])
def test_a_failing_disk_is_saved_and_nothing_is_deleted(make, more, error):
    cluster = make()
    refuse_writes(cluster, error, *more)
    message = told(cluster)
    assert "is failing" in message["now"]
    assert "`edgek volume cp " in message["next"]
    pressure = disk_pressure.pressure_message(
        cluster.snapshot.get(Node, "", "n2"), cluster.snapshot
    )
    for word in ("volume rm", "purge", "remove", "space", "full"):
        assert word not in f"{message} {pressure}"


def test_a_disk_that_refuses_writes_because_it_is_full_gets_room():
    cluster = site()
    refuse_writes(cluster, "No space left on device", FULL)
    message = told(cluster)
    assert message["happened"].endswith("the volume rows of default (9 GiB), other files (1 GiB).")
    assert message["command"] == "edgek volume du rows"


def test_a_reader_of_one_project_does_not_get_the_names_in_another():
    cluster = site()
    meta = {"name": "rows", "namespace": "secret"}
    claim = cluster.doc(kit.claim(cluster, "rows").__class__, "rows")
    meta["labels"] = claim["metadata"]["labels"]
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    cluster.apply(
        json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "secret"}})
    )
    cluster.apply(
        json.dumps({"apiVersion": "v1", "kind": claim["kind"], "metadata": meta, "spec": spec})
    )
    full = FULL | {"message": FULL["message"].replace("default/", "secret/")}
    refuse_writes(cluster, "No space left on device", full)
    assert "the volume rows of secret" in told(cluster)["happened"]
    message = told(cluster, lambda _, key: key.namespace != "secret")
    assert message["projects"] == ["default"]
    assert "of secret" not in message["happened"]


def test_the_owner_of_manifests_gets_one_step_for_an_absent_host():
    cluster = kit.three_nodes()
    cluster.away("n2")
    message = told(cluster)
    assert message["next"] == "bring it back: check its power, its network and its agent."
    assert all(choice.count("`") == 2 for choice in message["choices"])
    assert len(message["choices"]) == 4


@pytest.mark.parametrize("level", [levels.LEVEL_MIN - 1, levels.LEVEL_MIN])
def test_the_step_for_a_host_that_is_kept_out_is_its_upgrade(level):
    cluster = site()
    member = cluster.snapshot.get(Member, "", "n2")
    cluster.commit(*edit(member, with_annotations(member, {levels.ANNOTATION: str(level)})))
    cluster.away("n2")
    message = told(cluster)
    is_kept_out = level < levels.LEVEL_MIN
    assert message["next"].endswith("upgrade it with `edgek node upgrade`.") == is_kept_out
    assert ("so it is kept out" in message["now"]) == is_kept_out


def test_a_warning_keeps_the_remedy_that_its_id_is_made_from():
    short = Condition(type="DiskPressure", status="True", facts=FULL["facts"])
    warning = shortages.warning(short, "disk space", "n2", site().snapshot)
    assert warning.remedy == (
        "find its files with `edgek volume du rows`, and run `edgek volume rm rows:PATH`"
    )


def test_members_calls_a_sleeping_host_off(capfd):
    row = {"state": "dead", "witness": False, "address": "", "sinceSeconds": 5}
    rows = [row | {"name": "bench"}, row | {"name": "cellar"}]
    members._show({"me": "attic", "members": rows, "off": ["bench"]}, "")
    states = [line.split()[1] for line in capfd.readouterr().out.splitlines()]
    assert states == ["STATE", "off", "dead"]


@pytest.mark.parametrize(("options", "expected"), [("rw", False), ("rw,emergency_ro", True)])
def test_an_ext4_that_has_stopped_writing_is_read_only(tmp_path, monkeypatch, options, expected):
    device = tmp_path.stat().st_dev
    number = f"{files.os.major(device)}:{files.os.minor(device)}"
    table = f"1 0 9999:1 / /a rw - ext4 a emergency_ro\n2 0 {number} / /b rw - ext4 b {options}\n"
    monkeypatch.setattr(files.Path, "read_bytes", lambda _: table.encode())
    assert files.is_read_only(tmp_path) is expected


def test_pinning_is_told_once_a_pinned_host_is_away():
    cluster = kit.three_nodes()
    for name in ("n1", "n3"):
        node = cluster.snapshot.get(Node, "", name)
        meta = evolve(node.metadata, labels={PART_TIME: "true"})
        cluster.commit(*edit(node, evolve(node, metadata=meta)))
    cluster.away("n2")
    assert "no majority" in told(cluster)["now"]
    assert told(cluster)["command"] == "edgek node failover n2"


@pytest.mark.parametrize(("options", "expected"), [("rw", False), ("rw,emergency_ro", True)])
def test_a_volume_is_read_only_once_its_ext4_has_stopped_writing(
    tmp_path, monkeypatch, options, expected
):
    table = f"1 0 8:1 / / rw - ext4 a emergency_ro\n2 1 8:2 / {tmp_path} rw - ext4 b {options}\n"
    monkeypatch.setattr(on_disk, "open", lambda *_: io.BytesIO(table.encode()), raising=False)
    assert on_disk.inspect(str(tmp_path / "data"), holds_volumes=False)["read_only"] is expected


def test_the_files_of_a_read_only_data_disk_are_copied_first():
    cluster = site()
    (volume,) = cluster.snapshot.list(PersistentVolume)
    report = {"name": volume.key.name, "problem": "it is read-only", "problemReason": "ReadOnly"}
    kit.report(cluster, volume.node(), volumes=[report])
    (cause,) = summary(cluster.snapshot, cluster.now).causes
    message = message_of(cause, cluster.snapshot, cluster.now)
    assert "takes no more writes" in message["happened"]
    assert message["command"] == "edgek volume cp default/rows:/ FOLDER"


def test_a_service_that_waits_says_so_once():
    cluster = site()
    (pod,) = cluster.snapshot.list(Pod)
    waiting = {"reason": "WaitingForDependency", "message": "it waits for the container cache"}
    container = {"name": "db", "state": {"waiting": waiting}}
    cluster.commit(PutStatus(pod.key, {"phase": "Pending", "containerStatuses": [container]}))
    cause = summary(cluster.snapshot, cluster.now).causes[0]
    message = message_of(cause, cluster.snapshot, cluster.now)
    assert f"{message['happened']} {message['now']}".count("waits") == 1


def test_a_failing_disk_is_the_one_cause_of_what_fails_on_it():
    cluster = site()
    (volume,), (pod,) = map(cluster.snapshot.list, (PersistentVolume, Pod))
    report = {"name": volume.key.name, "problem": "it is read-only", "problemReason": "ReadOnly"}
    kit.report(cluster, "n2", volumes=[report])
    waiting = {"reason": "CreateContainerConfigError", "message": "cannot write the pod's files"}
    container = {"name": "db", "state": {"waiting": waiting}}
    cluster.commit(PutStatus(pod.key, {"phase": "Pending", "containerStatuses": [container]}))
    refuse_writes(cluster, "Read-only file system")
    causes = summary(cluster.snapshot, cluster.now).causes
    assert [cause.source.kind for cause in causes if cause.state == "Unsettled"] == ["Node"]


def test_a_service_that_fills_the_disk_is_recreated_since_a_restart_keeps_its_files():
    snapshot = site().snapshot
    (pod,) = snapshot.list(Pod)
    facts = {PATH: "/var/lib/edgek", USED_BY: "Pods", USER: f"default/{pod.key.name}"}
    full = Condition(type=DISKS_HAVE_ROOM, status="False", facts=facts)
    _, discard = shortages.of_disk(full, "n2", snapshot)
    assert str(discard.command) == "edgek compose up -d --force-recreate db"
