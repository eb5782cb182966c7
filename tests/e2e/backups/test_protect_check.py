"""`edgek protect --check` on two hosts, with rot on either side and a damaged restore point."""

import json
import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.e2e.harness.projects import RUN, Project, shell
from tests.support.polling import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]
NAME = "check"
ODD = "it's `odd`\n\udcff"
WRITE = (
    r"""cd /data; echo photo >a.jpg; echo other >b; echo odd >"$(printf 'it\047s `odd`\n\377')" """
)


def check(node, code):
    done = node.run("edgek", "protect", "--check", check=False)
    print(f"$ edgek protect --check\n{done.stdout}{done.stderr}")
    assert done.returncode == code
    return done.stdout


def status(node):
    return " ".join(node.run("edgek", "status", check=False).stdout.split())


def stored(node, prefix) -> Path:
    (record,) = node.state_dir.glob(f"volumes/.edgek/copies/{prefix}*/record.json")
    return record.with_name(str(json.loads(record.read_text())["generation"])) / "data"


def rot(path):
    before = path.stat()
    with path.open("r+b") as file:
        file.write(b"ROT")
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


def await_passes(node, count=2):
    def taken():
        (replica,) = node.json("get", "vr", "-n", "album")["items"]
        return replica.get("status", {}).get("copy", {}).get("time")

    for _ in range(count):
        before = taken()
        until(lambda before=before: taken() != before, "a pass ends", 120)


def test_each_finding_is_named_and_ends_by_the_step_that_is_printed():
    with hosts(2, NAME) as (first, second):
        first.edgek("cordon", second.name)
        project = Project(first, "album")
        replicated = {"x-edgek": {"replica": {"interval": "2s"}}}
        project.write(app=shell(RUN, volumes=["data:/data"], **replicated))
        project.edgek("compose up -d --wait")
        first.edgek("uncordon", second.name)
        in_app = "exec", "-n", "album", "deploy/app", "--"
        first.edgek(*in_app, "sh", "-c", WRITE)
        project.edgek("project snapshot album")
        await_passes(first, 3)
        assert re.search(r"album +whole +whole: 3 files compared +none", check(second, 0))

        rot(stored(second, "replica-") / ODD)
        rot(stored(second, "replica-") / "a.jpg")
        (stored(first, "snapshot-") / "b").unlink()
        output = check(second, 1)
        assert re.search(r"album +1 finding +2 findings", output)
        assert "'b' is missing" in output

        cluster("restart", first.name, name=NAME)
        await_passes(second)
        assert "data/a.jpg differs from its replica" in status(second)
        assert (stored(second, "replica-") / "a.jpg").read_text() == "ROTto\n"
        steps = re.findall("run `([^`]*)`", output)
        new_point, delete_point, _, copy_photo, take_odd, _ = steps
        for step in (copy_photo, take_odd, new_point, delete_point):
            said = first.run(
                "script",
                "-qec",
                'bash -c "$STEP"',
                "/dev/null",
                input="y\n",
                env=os.environ | {"STEP": step},
                errors="replace",
            )
            print(f"$ {step}\n{said.stdout}")
        until(lambda: "differs" not in status(second), lambda: status(second), 120)
        assert (stored(second, "replica-") / "a.jpg").read_text() == "photo\n"
        assert first.edgek(*in_app, "sh", "-c", "cat /data/it*") == "ROT\n"

        repository = first.projects_dir / "backups"
        kit = first.projects_dir / "kit"
        first.edgek("protect", f"--to={repository}", f"--kit={kit}", "--yes", timeout=240)
        argv = [*second.prefix, "edgek", "protect", "--check"]
        with subprocess.Popen(argv, stderr=subprocess.PIPE, text=True) as interrupted:
            assert "checking the restore points" in interrupted.stderr.readline()
            interrupted.send_signal(signal.SIGINT)
            assert interrupted.wait() == 130
        assert re.search(r"album +whole +whole: .* restored and compared: \d", check(second, 0))
