"""A project and its single files come back from a local point, a replica and a backup."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import stat
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.conftest import NAME, Node, cluster, hosts
from tests.support.pods import archives
from tests.support.polling import until_equal
from tests.support.storage.offsitekit import backup_schedule

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed"),
]
CLUSTER = f"{NAME}s"
COMPOSE = """\
services:
  web:
    image: localhost/diary:1
    restart: always
    stop_grace_period: 0s
    environment:
      PASSWORD: ${PASSWORD}
    command: [sh, -c, "exec 3>>/db/open; exec sleep 9999"]
    volumes: ["./data:/data", "db:/db"]
    x-edgek: {data: {/data: true}}
volumes: {db: {}}
"""


class Diary:
    """The project, as its owner reaches it from one host."""

    def __init__(self, node: Node, tmp_path: Path) -> None:
        self.node = node
        self.tmp_path = tmp_path
        self.folder = node.projects_dir / "diary"
        self.runs = 0

    def apply(self, version: str) -> None:
        archive = self.tmp_path / "image.tar"
        archive.write_bytes(archives.docker(f"localhost/diary:{version}", mark=version))
        with archive.open("rb") as image:
            self.node.edgek("image", "import", "-", stdin=image)
        (self.folder / "data").mkdir(parents=True, exist_ok=True)
        owner = self.node.state_dir.stat()
        for path in (self.folder, self.folder / "data"):
            os.chown(path, owner.st_uid, owner.st_gid)
        (self.folder / "compose.yaml").write_text(COMPOSE.replace("diary:1", f"diary:{version}"))
        (self.folder / ".env").write_text(f"PASSWORD=secret-{version}\n")
        self.node.edgek("apply", "-f", str(self.folder), "--wait", timeout=300)

    def sh(self, script: str) -> str:
        return self.node.edgek("exec", "-n", "diary", "deploy/web", "--", "sh", "-c", script)

    def write(self, word: str) -> None:
        self.sh(f"echo {word} >/data/page; echo {word} >/db/row")

    def state(self) -> list[str]:
        return self.sh("echo $MARK $PASSWORD; cat /data/page /db/row").split()

    def restore(self, *words: str, check: bool = True) -> str:
        done = self.node.run(
            "edgek", "project", "restore", "diary", *words, check=False, timeout=400
        )
        print("$ edgek project restore diary", *words, f"\n{done.stderr}{done.stdout}")
        assert (done.returncode == 0) == check, done.stdout + done.stderr
        return done.stdout + done.stderr

    def others(self, store: str) -> list[dict]:
        items = self.node.json("project", "history", "diary")["otherItems"]
        return [item for item in items if item["store"] == store]

    def back_up(self, repository: Path) -> str:
        self.runs += 1
        if self.runs == 1:
            secret = "create", "secret", "generic", "backup", "-n", "kube-system"
            self.node.edgek(*secret, "--from-file=RESTIC_PASSWORD=/dev/stdin", input="sesame")
            self.node.apply(json.dumps(backup_schedule(repository=str(repository))))
        else:
            run = f"edgek.dev/run={self.runs}"
            self.node.edgek("annotate", "backupschedule/nightly", run, "--overwrite")
        self.node.edgek("wait", "--settled", "backupschedule/nightly", "--timeout=5m", timeout=310)
        return self.others("backup")[-1]["name"]


@pytest.fixture
def pair() -> Iterator[tuple[Node, ...]]:
    with hosts(2, CLUSTER) as nodes:
        nodes[0].edgek("cordon", nodes[1].name)
        yield nodes


@pytest.fixture
def outside(pair: tuple[Node, ...]) -> Iterator[Path]:
    """A folder that both hosts reach, and that no power cut does."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        owner = pair[0].state_dir.stat()
        for path in (Path(name), Path(name, "repository")):
            path.mkdir(exist_ok=True)
            os.chown(path, owner.st_uid, owner.st_gid)
        yield Path(name)


def test_a_backup_gives_back_files_and_the_project(pair, outside: Path, tmp_path: Path) -> None:
    diary = Diary(pair[0], tmp_path)
    from_spare = Diary(pair[1], tmp_path)
    diary.apply("1")
    diary.write("monday")
    diary.sh(
        "mkdir /data/up; echo a >'/data/up/[a].jpg'; chown -R 33:34 /data/up; chmod 640 /data/up/*"
    )
    backup = diary.back_up(outside / "repository")
    taken = diary.others("backup")[-1]["newestPartAt"]
    diary.write("tuesday")
    diary.apply("2")
    local = diary.node.json("project", "history", "diary")["beforeUpdate"]
    diary.sh("rm -r /data/up; echo new >/data/new")
    table = diary.node.edgek("project", "history", "diary")
    print(table)
    assert re.search(rf"{backup} .* backup .*\n{local} .* local ", table)

    from_spare.restore(backup, "--file", "./data/up/[a].jpg", "--yes")
    assert diary.sh("cat /data/up/*; stat -c %u:%g:%a /data/up/*").split() == ["a", "33:34:640"]
    said = diary.restore(local, "--file", "db:row", "--to", str(outside))
    assert (outside / "row").read_text() == "tuesday\n"
    assert "is not overwritten" in diary.restore(
        backup, "--file=db:row", f"--to={outside}", check=False
    )
    said = diary.restore(backup, "--file", str(diary.folder / "data"), "--yes")
    assert "0 files added, 1 replaced, 1 unchanged" in said
    assert diary.sh("cat /data/page /data/new").split() == ["monday", "new"]
    assert "edgek-replaced" not in diary.sh("ls -A /data")
    adopt, _ = re.findall(r"run: (edgek volume .*)", said)
    diary.node.run(*shlex.split(adopt))
    assert diary.node.edgek("volume", "cat", "diary/replaced:page") == "tuesday\n"
    diary.node.edgek("delete", "pvc", "replaced", "-n", "diary")
    assert "open for writing" in diary.restore(local, "--file=db:open", "--yes", check=False)
    diary.node.edgek("project", "snapshot", "diary")
    said = diary.restore(backup, "--file=data/new", check=False)
    diary.sh("rm /data/new")
    diary.node.edgek("project", "snapshot", "diary")
    diary.node.run(*shlex.split(said.rpartition("run: ")[2]), "--yes")
    assert diary.sh("cat /data/new") == "new\n"
    copies = diary.node.json("volume", "recover", "diary/db")["items"]
    assert [copy["id"] for copy in copies if copy["kind"] == "backup"] == [backup]
    diary.restore(backup, "--file", ".env", "--to", str(outside))
    assert (outside / ".env").read_text() == "PASSWORD=secret-1\n"
    assert stat.S_IMODE((outside / ".env").stat().st_mode) == 0o600
    assert (
        "edgek project restore diary"
        in diary.node.run("edgek", "restore", "--schedule=nightly", "-n", "diary").stderr
    )

    diary.write("wednesday")
    said = from_spare.restore("--at", taken, "--yes")
    assert diary.state() == ["1", "secret-1", "monday", "monday"]
    assert diary.sh("ls /data; stat -c %u:%g /data/up").split() == ["page", "up", "33:34"]
    assert ".env:1: PASSWORD differs" in said
    assert "project dismiss diary" in diary.node.run("edgek", "status", check=False).stdout
    diary.node.run(*shlex.split(said.rpartition("To undo this, run: ")[2].split("\n")[0]), "--yes")
    assert diary.state() == ["2", "secret-2", "wednesday", "wednesday"]
    assert "fetched" not in diary.restore(backup, "--dry-run")
    diary.restore(backup, "--file", ".env", "--yes")
    assert (diary.folder / ".env").read_text() == "PASSWORD=secret-1\n"
    assert [path.read_text() for path in diary.folder.glob(".env.*")] == ["PASSWORD=secret-2\n"]


def test_a_replica_gives_back_a_file_and_the_project(pair, outside: Path, tmp_path: Path) -> None:
    first, second = pair
    diary = Diary(first, tmp_path)
    diary.apply("1")
    diary.write("monday")
    first.edgek("uncordon", second.name)
    replicas = [
        {
            "apiVersion": "edgek.dev/v1",
            "kind": "VolumeReplica",
            "metadata": {"name": claim, "namespace": "diary"},
            "spec": {"claimName": claim, "interval": "1h"},
        }
        for claim in ("db", "folder-data")
    ]
    first.apply("\n---\n".join(map(json.dumps, replicas)))
    until_equal(
        lambda: [each["claims"] for each in diary.others("replica")], [["db", "folder-data"]], 120
    )
    first.edgek("wait", "--settled", "vr/db", "vr/folder-data", "-n", "diary")
    diary.write("tuesday")

    diary.restore(f"replica-{second.name}", "--file", "data/page", "--to", str(outside))
    assert (outside / "page").read_text() == "monday\n"
    assert "as a replica" in diary.restore(f"replica-{second.name}", "--yes")
    assert diary.state() == ["1", "secret-1", "monday", "monday"]


def test_every_store_gives_back_links_and_a_name_that_is_not_utf_8(
    pair, outside: Path, tmp_path: Path
) -> None:
    first, second = pair
    diary = Diary(first, tmp_path)
    diary.apply("1")
    diary.sh(r"cd /data; mkdir up; echo a >up/$(printf 'caf\351'); ln -s up latest")
    first.edgek("project", "snapshot", "diary")
    (local,) = first.json("project", "history", "diary")["items"]
    backup = diary.back_up(outside / "repository")
    first.edgek("uncordon", second.name)
    replica = {
        "apiVersion": "edgek.dev/v1",
        "kind": "VolumeReplica",
        "metadata": {"name": "folder-data", "namespace": "diary"},
        "spec": {"claimName": "folder-data", "interval": "1h"},
    }
    first.apply(json.dumps(replica))
    until_equal(lambda: len(diary.others("replica")), 1, 120)

    path = os.fsdecode(b"data/up/caf\xe9")
    for point in (local["name"], f"replica-{second.name}", backup):
        diary.sh("rm /data/up/*")
        first.edgek("project", "restore", "diary", point, "--file", path, "--yes")
        assert (diary.folder / path).read_text() == "a\n"
    assert "is a symbolic link" in diary.restore(backup, "--file=data/latest", "-y", check=False)
    assert "leads to" in diary.restore(local["name"], "--file=data/latest", "--yes")
    diary.sh("cd /data; rm latest; mv up latest; ln -s latest up")
    assert "replaced as a whole" in diary.restore(backup, "--file=data", "--yes")
    assert (diary.folder / "data/latest").readlink() == Path("up")
    assert (diary.folder / path).read_text() == "a\n"


def test_a_lost_and_a_deleted_project_come_back(pair, outside: Path, tmp_path: Path) -> None:
    first, second = pair
    diary = Diary(first, tmp_path)
    diary.apply("1")
    diary.write("monday")
    first.edgek("uncordon", second.name)
    backup = diary.back_up(outside / "repository")
    diary.write("tuesday")
    diary.apply("2")

    def has_image() -> bool:
        return "diary:1" in second.edgek("image", "ls")

    until_equal(has_image, True, 60)
    cluster("kill", first.name, name=CLUSTER)
    until_equal(lambda: "Unreachable" in second.edgek("project", "list"), True, 60)
    diary = Diary(second, tmp_path)
    words = "--at", "now", "--to", str(diary.folder), "--yes"
    assert "may still run diary" in diary.restore(*words, check=False)
    diary.restore(*words, "--force")
    assert diary.state() == ["1", "secret-1", "monday", "monday"]
    assert (diary.folder / "data" / "page").read_text() == "monday\n"
    assert (diary.folder / "compose.yaml").exists()
    second.edgek("project", "dismiss", "diary")
    diary.write("wednesday")
    second.edgek("node", "remove", first.name, "--force", "--yes")
    diary.runs = 1
    backup = diary.back_up(outside / "repository")

    second.edgek("delete", "namespace", "diary", timeout=300)
    assert "still holds files" in diary.restore(backup, "--yes", check=False)
    shutil.rmtree(diary.folder)
    diary.restore(backup, "--surviving", "replace", "--yes")
    assert diary.state() == ["1", "secret-1", "wednesday", "wednesday"]
    assert (diary.folder / "compose.yaml").exists()


def test_a_mounted_file_and_a_lost_claim_beside_an_intact_one(pair, outside, tmp_path) -> None:
    first = pair[0]
    diary = Diary(first, tmp_path)
    diary.apply("1")
    diary.write("monday")
    diary.sh("cd /data; mkdir -p pg/base; touch pg/PG_VERSION pg/base/1 lite; echo 1 >lite-wal")
    mounts = '"db:/db", "./data/page:/page"'
    (diary.folder / "compose.yaml").write_text(COMPOSE.replace('"db:/db"', mounts))
    first.edgek("apply", "-f", str(diary.folder), "--wait", timeout=300)
    backup = diary.back_up(outside / "repository")
    diary.write("tuesday")
    diary.sh("rm /data/lite-wal")

    for path in ("data/pg/base/1", "data/lite"):
        assert "database" in diary.restore(backup, "--file", path, "--dry-run", check=False)
    said = diary.restore(backup, "--file", "data/page", "--yes")
    assert diary.sh("cat /page") == "tuesday\n"
    first.run(*shlex.split(re.search(r"use it, run: (.*)", said)[1]))
    first.edgek("rollout", "status", "deploy/web", "-n", "diary")
    assert diary.sh("cat /page") == "monday\n"

    diary.write("wednesday")
    volume = first.json("get", "pvc/db", "-n", "diary")["spec"]["volumeName"]
    first.run("rm", "-r", first.json("get", "pv", volume)["spec"]["hostPath"]["path"])
    until_equal(lambda: "is intact" in diary.restore(backup, "--dry-run"), True, 120)
    assert f"run this on {first.name}" in Diary(pair[1], tmp_path).restore(backup, check=False)
    said = diary.restore(backup, "--yes")
    assert diary.state()[2:] == ["wednesday", "monday"]
    first.run(*shlex.split(re.search(r"too, run: (.*)", said)[1]), "--yes", timeout=400)
    assert diary.state()[2:] == ["monday", "monday"]
