"""`edgek protect` on one host with a disk and with S3, and the restores that follow."""

import json
import shutil
from pathlib import Path

import pytest

from edgek.host.install import sample
from tests.e2e.conftest import hosts
from tests.e2e.harness.backups import KEYS, s3_server
from tests.support import clients

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not (shutil.which("restic") and clients.RCLONE), reason="needs S3"),
]

SERVICE = {
    "image": sample.IMAGE,
    "init": True,
    "entrypoint": ["sleep", "9999"],
    "volumes": ["notes:/notes"],
}


def protect(node, *arguments, code=0, **variables):
    settings = [
        f"{name}={value}" for name, value in {"HOME": node.projects_dir, **variables}.items()
    ]
    done = node.run("env", *settings, "edgek", "protect", *arguments, check=False, input="")
    print(f"$ edgek protect {' '.join(arguments)}\n{done.stdout}{done.stderr}")
    assert done.returncode == code
    return done.stdout + done.stderr


def test_a_disk_and_a_bucket_get_backups_and_the_files_come_back(tmp_path):
    with hosts(1, "protect") as (node,):
        folder = node.projects_dir / "blog"
        folder.mkdir()
        file = folder / "compose.yaml"
        file.write_text(
            text := json.dumps({"services": {"app": SERVICE}, "volumes": {"notes": {}}})
        )
        compose = "compose", "-f", str(file)
        node.edgek(*compose, "up", "-d", "--wait")
        node.edgek(*compose, "exec", "-T", "app", "sh", "-c", "echo one > /notes/n", input="")
        assert "need a second host" in protect(node, "--replicas", "--yes", code=1)
        kit = to_a_disk(node, node.projects_dir / "backups", folder)
        with s3_server(node, tmp_path / "s3") as address:
            to_a_bucket(node, address, kit)
            node.edgek("delete", "namespace", "blog")
            shutil.rmtree(folder)
            node.edgek("restore", "--schedule=offsite-2", "-n", "blog")
        assert file.read_text() == text
        node.edgek(*compose, "up", "-d", "--wait")
        assert node.edgek(*compose, "exec", "-T", "app", "cat", "/notes/n", input="") == "one\n"


def to_a_disk(node, disk: Path, project: Path) -> Path:
    to = f"--to={disk}"
    assert "mount its disk" in protect(node, f"{to}/absent/edgek", "--yes", code=1)
    assert "folder of the project blog" in protect(node, to, f"--kit={project}", "--dry-run")
    assert "add --yes" in protect(node, to, code=1)
    kit = node.projects_dir / "edgek-kit-offsite.txt"
    assert (disk.exists(), kit.exists()) == (False, False)
    assert "dies with it" in protect(node, to, "--yes")
    written = kit.read_text()
    kit.unlink()
    protect(node, f"--kit={kit}")
    assert kit.read_text() == written
    refused = node.run("edgek", "restore", f"--kit={kit}", "--yes", check=False)
    assert "the cluster that made the backup" in refused.stderr
    disk.rename(away := disk.with_name("unmounted"))
    assert "is gone" in protect(node, to, "--yes", code=1)
    away.rename(disk)
    node.edgek("delete", "backupschedule/offsite")
    node.edgek("delete", "secret/offsite", "-n", "kube-system")
    assert "password is missing" in protect(node, to, f"--kit={kit}2", "--yes", code=1)
    protect(node, to, "--yes")
    assert kit.read_text() == written
    return kit


def to_a_bucket(node, address: str, other_kit: Path) -> None:
    to = f"--to={address}"
    assert "AWS_ACCESS_KEY_ID" in protect(node, to, "--yes", code=1)
    wrong = KEYS | {"AWS_SECRET_ACCESS_KEY": "mistyped"}
    assert "refuses access" in protect(node, to, "--yes", code=1, **wrong)
    assert "kit of other backups" in protect(node, to, f"--kit={other_kit}", "-y", code=1, **KEYS)
    assert len(node.json("get", "backupschedules")["items"]) == 1
    assert KEYS["AWS_SECRET_ACCESS_KEY"] not in protect(node, to, "--yes", **KEYS)
