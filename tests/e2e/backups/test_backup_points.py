"""A project is backed up while it writes and is on probation, and restored on an empty host."""

from __future__ import annotations

import json
import os
import shutil
from pathlib import Path

import pytest

from tests.e2e.conftest import NAME, Node, hosts
from tests.e2e.harness.projects import COMPOSE, found
from tests.support.pods import archives
from tests.support.polling import until_equal
from tests.support.storage.offsitekit import backup_schedule

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed"),
]


def apply(node: Node, version: str, tmp_path: Path) -> None:
    archive = tmp_path / "image.tar"
    archive.write_bytes(archives.docker(f"localhost/diary:{version}", mark=version))
    with archive.open("rb") as image:
        node.edgek("image", "import", "-", stdin=image)
    folder = node.projects_dir / "diary"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "compose.yaml").write_text(COMPOSE.replace("diary:1", f"diary:{version}"))
    node.edgek("apply", "-f", str(folder))
    until_equal(lambda: found(node)[:1], [version], 180)


def test_a_backup_on_probation_runs_the_new_version_on_data_of_one_instant(tmp_path: Path) -> None:
    with hosts(2, f"{NAME}p", "--apart") as (first, bare):
        repository = first.projects_dir / "repository"
        credentials = first.projects_dir / "credentials"
        owner = first.state_dir.stat()
        for directory in (repository, credentials):
            directory.mkdir(parents=True)
            os.chown(directory, owner.st_uid, owner.st_gid)
        (credentials / "RESTIC_PASSWORD").write_text("sesame")
        secret = "create", "secret", "generic", "backup", "-n", "kube-system"
        first.edgek(*secret, f"--from-file={credentials}")
        apply(first, "1", tmp_path)
        first.edgek("wait", "--settled", "deploy/web", "-n", "diary", "--timeout=3m")
        policy = {
            "apiVersion": "edgek.dev/v1",
            "kind": "WorkloadPolicy",
            "metadata": {"name": "slow", "namespace": "diary"},
            "spec": {
                "targets": {"selector": {}},
                "together": True,
                "rollback": {"probation": "20m", "deadline": "30m", "data": "Restore"},
            },
        }
        first.edgek("apply", "-f", "-", input=json.dumps(policy))
        apply(first, "2", tmp_path)
        schedule = backup_schedule(repository=str(repository))
        first.edgek("apply", "-f", "-", input=json.dumps(schedule))
        first.edgek("wait", "--settled", "backupschedule/nightly", "--timeout=5m")

        copied = bare.projects_dir / "copied"
        shutil.copytree(first.projects_dir, copied)
        owner = bare.state_dir.stat()
        for path in (copied, *copied.rglob("*")):
            os.chown(path, owner.st_uid, owner.st_gid)
        source = f"--repository={copied}/repository", f"--credentials={copied}/credentials"
        restored = bare.run("edgek", "restore", *source)
        assert "during an update of the project diary" in restored.stdout + restored.stderr
        until_equal(lambda: len(found(bare)), 3, 180)
        version, rows, uploads = map(int, found(bare))
        assert version == 2
        assert 0 < rows <= uploads <= rows + 1
        bare.edgek("wait", "--settled", "deploy/web", "-n", "diary", "--timeout=3m")
        bare.edgek("project", "snapshot", "diary")
