"""A Compose project with many files and an open database is backed up twice on a real host."""

from __future__ import annotations

import json
import shutil
import subprocess

import pytest

from edgek.storage.offsite import layout, restic, sizes
from tests.e2e.conftest import NAME, hosts
from tests.e2e.harness.projects import Project
from tests.site import photos
from tests.support.polling import until_equal
from tests.support.storage.offsitekit import backup_schedule

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed"),
]
SERVICE = f"""exec 3<>/data/{photos.DATABASE}
while :; do echo >/data/journal; echo row >&3; rm /data/journal; sleep 0.1; done"""


def test_the_second_backup_of_a_library_needs_no_draft(tmp_path):
    with hosts(1, f"{NAME}l") as (node,):
        project = Project(node, "photos")
        data, repository = project.folder / "data", node.projects_dir / "repository"
        photos.make_library(data, sizes.MANY_ENTRIES // 2)
        repository.mkdir()
        subprocess.run(
            ["chown", "-R", f"--reference={node.state_dir}", project.folder, repository], check=True
        )
        service = project.load("1", "1", SERVICE)
        service |= {
            "volumes": ["./data:/data"],
            "x-edgek": {"data": {"/data": True}},
            "restart": "always",
        }
        (project.folder / "compose.yaml").write_text(json.dumps({"services": {"app": service}}))
        node.edgek("compose", "up", "-d", "--wait", "--yes", cwd=project.folder, input="")
        secret = "create", "secret", "generic", "backup", "-n", "kube-system"
        node.edgek(*secret, "--from-literal=RESTIC_PASSWORD=sesame")

        def outcome():
            status = node.json("get", "backupschedule/nightly").get("status", {})
            return status.get("request"), status.get("phase"), status.get("problems")

        node.edgek(
            "apply", "-f", "-", input=json.dumps(backup_schedule(repository=str(repository)))
        )
        until_equal(outcome, (None, "Succeeded", None), 180)
        node.edgek("annotate", "backupschedule/nightly", "edgek.dev/run=again")
        until_equal(outcome, ("again", "Succeeded", None), 180)

        with restic.opened(str(repository), {"RESTIC_PASSWORD": "sesame"}) as program:
            saved = layout.parse(program.run("snapshots", "--json", "--no-lock"))
            (part,) = layout.points(saved)[-1].parts_in("photos")
            program.run("restore", "--no-lock", f"--target={tmp_path}", part.id)
        assert [s for s in saved if s.get("instant") == part.get("instant")] == [part]
        subprocess.run(["diff", "-r", data / "thumbs", tmp_path / "data/thumbs"], check=True)
        assert (tmp_path / "data" / photos.DATABASE).read_bytes().startswith(b"row\n")
