"""Three hosts without a registry lose one host and then all of them, and PostgreSQL keeps its rows.

The image is imported on the first host, runs on the second and is replicated to the third. A fenced
Deployment beside it is promoted without a person. The cluster then comes back twice: from a file,
and from an S3 server.
"""

from __future__ import annotations

import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.backups import (
    CLAIM,
    KEYS,
    NOTES,
    SLOW_S,
    backup_arguments,
    copy_of,
    copy_time,
    explained,
    s3_server,
)
from tests.e2e.harness.postgres import APPS, answers, import_image, pods, ready_on, servers, sql
from tests.e2e.harness.three_hosts import Trio, members
from tests.installed.harness import cache
from tests.support import clients
from tests.support.polling import until

NAME = "lost"
REPLICAS = f"""\
apiVersion: edgek.dev/v1
kind: VolumeReplica
metadata: {{name: postgres}}
spec: {{claimName: {CLAIM}, nodeName: NODE, interval: 3s, freezeLimit: 1m, staleAfter: 10m}}
---
apiVersion: edgek.dev/v1
kind: VolumeReplica
metadata: {{name: notes}}
spec: {{claimName: notes, nodeName: NODE, interval: 1h, autoPromote: {{maxAge: 2h}}}}
"""
SCHEDULE = """\
apiVersion: edgek.dev/v1
kind: BackupSchedule
metadata: {name: offsite}
spec:
  repository: ADDRESS
  secretRef: {name: offsite}
  schedule: "0 0 29 2 *"
  freezeLimit: 5m
  keep: {last: 8, daily: 0, weekly: 0, monthly: 0}
"""
ROUNDS = 10
# Every transaction adds a row to both halves, so a copy of two moments would show a difference.
WRITER = (
    "seq 1 99999 | sed 's/.*/insert into pairs values (&), (-&); select pg_sleep(0.02);/' "
    "| psql -U postgres > /dev/null 2>&1 &"
)
WHOLE = "select sum(n) = 0 and count(*) = 2 * max(n) from pairs"
RECOVER = ("volume", "recover", CLAIM, "--from", "replica")
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(not shutil.which("debootstrap"), reason="needs debootstrap for the image"),
    pytest.mark.skipif(not shutil.which("rsync"), reason="needs rsync"),
]


def test_postgres_survives_the_loss_of_its_host_and_of_the_cluster(tmp_path: Path) -> None:
    with hosts(3, NAME) as three, explained(three):
        run_on_the_second_and_replicate(three)
        promote_after_a_power_cut(three)
        let_the_second_return(three)
        file = backup_arguments(three[0])
        three[0].edgek("backup", *file, "--volumes", timeout=2 * SLOW_S)
        saved = shutil.move(file[0], tmp_path)
        if has_tools := shutil.which("restic") and clients.RCLONE:
            with s3_server(three[0], tmp_path / "s3") as address:
                pairs = back_up_under_writes(three[0], address)
    with hosts(2, NAME, "--apart") as (bare, other), explained((bare, other)):
        assert "postgres" not in bare.edgek("image", "ls")
        file = backup_arguments(bare)
        Path(shutil.move(saved, file[0])).chmod(0o644)
        bare.edgek("restore", *file, timeout=2 * SLOW_S)
        until(lambda: ready_on(bare, "postgres") == [bare.name], "it runs again", SLOW_S)
        assert sql(bare, "postgres", "select count(*) from numbers") == "1500\n"
        if not has_tools:
            pytest.skip("the rest needs restic and rclone (scripts/test installs them)")
        with s3_server(other, tmp_path / "s3") as address:
            source = "--repository", address, "--credentials", credentials(other)
            restore_from_the_repository(other, source, tmp_path / "s3", pairs)
            go_back_to_parts_of_it(other, address)


def run_on_the_second_and_replicate(three: Trio) -> None:
    first, second, third = three
    with ThreadPoolExecutor() as pool:
        voting = pool.submit(first.edgek, "voters", "set", *(n.name for n in three), "--lease=6s")
        import_image(first, cache.postgres())
    voting.result()
    first.edgek("create", "secret", "generic", "postgres", "--from-literal=password=sesame")
    for node in (first, third):
        first.edgek("cordon", node.name)
    first.apply((APPS / "postgres.yaml").read_text() + "---\n" + NOTES)
    for app in ("postgres", "notes"):
        until(lambda a=app: ready_on(first, a) == [second.name], f"{app} is ready", SLOW_S)
    for node in (first, third):
        first.edgek("uncordon", node.name)
    until(lambda: notes(second), "the note is written")
    first.apply(REPLICAS.replace("NODE", third.name))
    sql(second, "postgres", "create table pairs (n int primary key)")
    second.edgek("exec", "postgres-0", "--", "sh", "-c", WRITER)
    until(lambda: copy_time(third, "postgres"), "the first copy is complete", SLOW_S)
    sql(second, "postgres", "create table numbers as select generate_series(1, 1000) n")
    written = time.time()
    until(lambda: copy_time(third, "postgres") > written, "a later copy is complete", SLOW_S)
    until(lambda: copy_time(third, "notes"), "the notes are copied", SLOW_S)
    refused = first.run("edgek", *RECOVER, "--force", check=False)
    assert refused.returncode
    assert f"edgek volume move default/{CLAIM}" in refused.stderr


def promote_after_a_power_cut(three: Trio) -> None:
    first, second, third = three
    cluster("kill", second.name, name=NAME)
    for node in (first, third):
        until(lambda n=node: members(n)[second.name] == "dead", "the host is declared dead")
    assert f"postgres on node {third.name}, " in first.edgek("volume", "status", CLAIM)
    refused = first.run("edgek", *RECOVER, check=False)
    assert refused.returncode
    assert "has the data of " in refused.stderr, refused.stderr
    assert "--force" in refused.stderr
    assert "with the data of " in first.edgek(*RECOVER, "--force")
    for app in ("postgres", "notes"):
        until(lambda a=app: ready_on(first, a) == [third.name], f"{app} has moved", SLOW_S)
    assert sql(first, "postgres", "select count(*) from numbers") == "1000\n"
    assert sql(first, "postgres", WHOLE) == "t\n"
    until(lambda: notes(first)[-1] == third.name, "the promoted pod has written")
    assert notes(first)[0] == second.name
    sql(first, "postgres", "insert into numbers select generate_series(1001, 1500)")


def let_the_second_return(three: Trio) -> None:
    first, second, third = three
    before = servers(three)
    cluster("cut", second.name, name=NAME)
    cluster("restart", second.name, name=NAME)
    until(lambda: answers(second), "it has booted")
    until(lambda: "may have been promoted" in str(pods(second, "postgres")), "its pod waits")
    assert servers(three) == before
    cluster("mend", name=NAME)
    until(lambda: ready_on(second, "postgres") == [third.name], "it knows", SLOW_S)
    assert servers(three) == before
    assert sql(second, "postgres", "select count(*) from numbers") == "1500\n"
    (old,) = (
        item["volume"]
        for item in first.json("volume", "status")["items"]
        if item["node"] == second.name and item["formerClaim"] == f"default/{CLAIM}"
    )
    until(lambda: members(first)[second.name] == "alive", "the first host sees it")
    assert "PG_VERSION" in first.edgek("volume", "ls", f"pv/{old}")
    until(lambda: copy_of(first, "postgres").get("epoch") == 2, "replication goes on", SLOW_S)
    first.edgek("delete", "pv", old)
    until(lambda: old in second.edgek("volume", "trash"), "the old volume is in the trash")


def back_up_under_writes(node: Node, address: str) -> int:
    """Return the number of pairs that were committed before the last round."""
    sql(node, "postgres", "truncate pairs")
    node.edgek("exec", "postgres-0", "--", "sh", "-c", WRITER)
    keys = f"--from-file={credentials(node)}"
    node.edgek("create", "secret", "generic", "offsite", "-n", "kube-system", keys)
    seen = [0]

    def has_succeeded(request: str | None) -> bool:
        status = node.json("get", "backupschedule", "offsite").get("status", {})
        return (status.get("request"), status.get("phase")) == (request, "Succeeded")

    for n in range(ROUNDS):
        began, rows = time.time(), f"generate_series({n}01 + 1500, {n}00 + 1600)"
        sql(node, "postgres", f"insert into numbers select {rows}")
        seen.append(int(sql(node, "postgres", "select count(*) / 2 from pairs")))
        if n:
            node.edgek("annotate", "backupschedule/offsite", f"edgek.dev/run={n}", "--overwrite")
        else:
            node.apply(SCHEDULE.replace("ADDRESS", address))
        until(lambda n=n: has_succeeded(str(n) if n else None), f"round {n} is saved", 3 * SLOW_S)
        until(lambda t=began: copy_time(node, "postgres") > t, f"round {n} is replicated", SLOW_S)
    assert seen[-1] > seen[ROUNDS // 2] > 0
    points = node.json("backup", "list")["items"]
    assert [len(point["claims"]) for point in points if point["complete"]] == [2] * 8
    return seen[-1]


def restore_from_the_repository(node: Node, source: tuple, bucket: Path, pairs: int) -> None:
    point = [p for p in node.json("backup", "list", *source)["items"] if p["complete"]][-1]
    largest = max(bucket.glob("*/data/*/*"), key=lambda pack: pack.stat().st_size)
    intact = largest.read_bytes()
    largest.write_bytes(bytes(len(intact)))
    refused = node.run("edgek", "restore", *source, check=False, timeout=4 * SLOW_S)
    assert (refused.returncode, "is damaged" in refused.stderr) == (1, True), refused.stderr
    assert node.json("get", "pvc,statefulsets")["items"] == []
    largest.write_bytes(intact)

    said = node.edgek("restore", *source, timeout=4 * SLOW_S)
    assert "1 image and 2 volumes" in said
    assert "BackupSchedule offsite is suspended" in said
    until(lambda: ready_on(node, "postgres") == [node.name], "it runs again", SLOW_S)
    assert sql(node, "postgres", "select count(*) from numbers") == f"{1500 + 100 * ROUNDS}\n"
    assert sql(node, "postgres", f"{WHOLE} having max(n) >= {pairs}") == "t\n"
    assert node.json("backup", "list", *source)["items"][-1] == point
    assert not [*node.state_dir.glob("volumes/.edgek/.restoring-*")]


def go_back_to_parts_of_it(node: Node, address: str) -> None:
    node.edgek("patch", "backupschedule/offsite", "-p", f'{{"spec":{{"repository":"{address}"}}}}')
    bound, _, older, *_ = node.json("volume", "recover", CLAIM)["items"]
    said = node.edgek(
        "volume", "recover", CLAIM, "--from", older["id"], "--yes", timeout=2 * SLOW_S
    )
    assert f"pv/{bound['name']} on node {node.name} is kept" in said
    assert node.json("volume", "recover", CLAIM)["items"][0]["epoch"] == bound["epoch"] + 1
    until(lambda: ready_on(node, "postgres") == [node.name], "it runs on the backup", SLOW_S)
    assert sql(node, "postgres", "select count(*) from numbers") == f"{1400 + 100 * ROUNDS}\n"
    assert sql(node, "postgres", WHOLE) == "t\n"

    restore, written = ("restore", "--schedule=offsite", "-n", "default"), notes(node)[:2]
    node.edgek("delete", "deployment,vr,pvc", "notes")
    until(lambda: "notes" not in node.edgek("get", "pvc"), "the claim is gone")
    assert "2 objects, 0 images and 1 volume" in node.edgek(*restore, "--claim=notes")
    until(lambda: notes(node)[:2] == written != [], "the notes are back")
    assert "notes" not in node.edgek("get", "deployments")
    assert "0 volumes" in node.edgek(*restore)
    assert "notes" in node.edgek("get", "deployments")


def credentials(node: Node) -> str:
    (folder := node.manifests_dir / ".keys").mkdir(exist_ok=True)
    for name, value in KEYS.items():
        (folder / name).write_text(f"{value}\n")
    return str(folder)


def notes(node: Node) -> list[str]:
    return node.run("edgek", "volume", "cat", "notes:nodes", check=False).stdout.split()
