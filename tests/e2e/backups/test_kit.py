"""`edgek restore --kit` on a bare host, after a site that was not in good order."""

import itertools
import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from edgek.host.install import sample
from tests.e2e.conftest import Node, hosts
from tests.support.pods import archives
from tests.support.polling import poll, until

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]

NAME = "kit"
REGISTRY = "10.90.0.1:5000"  # on the host
SERVICE = {"image": sample.IMAGE, "init": True, "entrypoint": ["sleep", "9999"]}
WITH_DATA = SERVICE | {"volumes": ["./data:/data"], "x-edgek": {"data": {"/data": True}}}


@contextmanager
def elsewhere():
    """Yield a folder that outlives the hosts."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        Path(name).chmod(0o755)
        yield Path(name)


def up(node: Node, name: str, text: str, **services) -> Path:
    """Start a project whose ./data has this text."""
    folder = node.projects_dir / name
    (folder / "data").mkdir(parents=True, exist_ok=True)
    (folder / "data/text").write_text(text)
    (folder / "compose.yaml").write_text(json.dumps({"services": {"app": WITH_DATA, **services}}))
    node.run("chown", "-R", "edgek:", str(folder))
    node.edgek("compose", "-f", str(folder / "compose.yaml"), "up", "-d", "--wait")
    return folder


def up_as_editor(node: Node, name: str, folder: Path, kubeconfig: Path) -> None:
    folder.mkdir(parents=True)
    (folder / "compose.yaml").write_text(json.dumps({"name": name, "services": {"toy": SERVICE}}))
    compose = "compose", "-f", str(folder / "compose.yaml")
    node.edgek("--kubeconfig", str(kubeconfig), *compose, "up", "-d")
    shutil.rmtree(folder)


def protect(node: Node, safe: Path) -> None:
    node.edgek("protect", f"--to={safe}/repository", f"--kit={safe}/kit.txt", "--yes", timeout=300)


def points(node: Node) -> list[dict]:
    return node.json("backup", "list")["items"]


def text_in(node: Node, project: str) -> str:
    return node.edgek("exec", "-n", project, "deploy/app", "--", "cat", "/data/text")


def restore(node: Node, *arguments: str) -> subprocess.CompletedProcess:
    done = node.run("edgek", "restore", *arguments, "--yes", check=False, timeout=500)
    print(done.stdout, done.stderr)
    return done


@contextmanager
def killed_afterwards(node: Node, *arguments: str):
    argv = [*node.prefix, "env", "PYTHONUNBUFFERED=1", "edgek", "restore", *arguments, "--yes"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, process_group=0) as command:
        try:
            yield command
        finally:
            os.killpg(command.pid, signal.SIGKILL)


def advised(node: Node) -> list[str]:
    """Return the arguments of the restore that `edgek status` names."""
    said = node.run("edgek", "status", check=False).stdout
    found = re.search("sudo edgek restore (.*)", said)
    return shlex.split(found[1]) if found else []


def plans_to_restore_data(command: subprocess.Popen) -> bool:
    """Read the plan. The agent may have created the objects after the last command was killed."""
    said = ""
    for line in command.stdout:
        if line.startswith("If the old hosts"):
            return True
        if line.startswith("This host has the site's objects already"):
            return False
        said += line
    pytest.fail(f"the restore printed no plan:\n{said}")


def schedules(node: Node) -> list[dict]:
    return node.json("get", "backupschedules")["items"]


def has_objects(node: Node) -> bool:
    return bool(node.json("get", "deploy", "-A")["items"])


def test_an_unplugged_disk_and_an_editor_affect_no_other_project():
    with elsewhere() as safe:
        with hosts(1, NAME) as (node,):
            (safe / "ed").write_text(node.edgek("user", "create", "ed", "--role", "edit"))
            folders = {"toy": node.projects_dir / "blog", "game": node.projects_dir / "game"}
            for name, folder in folders.items():
                node.edgek("create", "namespace", name)
                up_as_editor(node, name, folder, safe / "ed")
            blog, photos = up(node, "blog", "old"), up(node, "photos", "old")
            files = {each: (each / "compose.yaml").read_text() for each in (blog, photos)}
            protect(node, safe)
            up(node, "photos", "new", later=SERVICE)
            (photos / "data").rename(photos / "unplugged")
            (blog / "data/text").write_text("new")
            up(node, "notes", "new")
            node.edgek("annotate", "backupschedule/offsite", "edgek.dev/run=2", "--overwrite")
            until(lambda: not points(node)[-1]["complete"], "a backup lacks the data", 200)
        with hosts(1, NAME) as (node,):
            done = restore(node, f"--kit={safe}/kit.txt")
            assert {each: (each / "compose.yaml").read_text() for each in files} == files
            assert (done.returncode, "lacks data of photos" in done.stdout) == (0, True)
            texts = [text_in(node, name) for name in ("blog", "notes", "photos")]
            assert texts == ["new", "new", "old"]
            assert len(node.json("get", "deploy", "-n", "photos")["items"]) == 1
            assert "toy" in (folders["game"] / "compose.yaml").read_text()
            assert f"sudo edgek project move toy {node.name}:PATH" in done.stdout
            node.edgek("project", "move", "toy", f"{node.name}:{node.projects_dir}/toy", "--yes")
            assert "toy" in (node.projects_dir / "toy/compose.yaml").read_text()


def test_a_project_with_an_emptied_backup_waits_for_a_choice_and_the_other_goes_on():
    with elsewhere() as safe:
        with hosts(1, NAME) as (node,):
            blog, photos = up(node, "blog", "old"), up(node, "photos", "old")
            protect(node, safe)
            (photos / "data/text").unlink()
            (blog / "data/text").write_text("new")
            node.edgek("annotate", "backupschedule/offsite", "edgek.dev/run=2", "--overwrite")
            until(lambda: len(points(node)) == 2, "the emptied folder is saved", 200)
        with hosts(1, NAME) as (node,):
            kit = f"--kit={safe}/kit.txt"
            assert (restore(node, kit, "--dry-run").returncode, has_objects(node)) == (1, False)

            done = restore(node, kit)

            assert (done.returncode, "for photos, nothing was changed" in done.stderr) == (1, True)
            assert text_in(node, "blog") == "new"
            assert not node.json("get", "deploy,pvc", "-n", "photos")["items"]
            until(lambda: len(points(node)) == 3, "the new site has a backup", 200)
            marks = node.json("get", "namespace/kube-system")["metadata"]["annotations"]
            assert marks["edgek.dev/restoring-without"] == "photos"
            assert restore(node, *advised(node)).returncode == 1
            printed = re.search(r"last good copy.*\n.*edgek restore (.*)", done.stderr)[1]

            assert restore(node, *shlex.split(printed)).returncode == 0

            assert [text_in(node, name) for name in ("blog", "photos")] == ["new", "old"]
            assert (photos / "compose.yaml").exists()
            assert not advised(node)
            node.edgek("project", "restore", "photos", "--at=now", "--yes")
            assert text_in(node, "photos") == "old"


def test_status_names_the_command_that_finishes_a_killed_restore():
    with elsewhere() as safe:
        with hosts(1, NAME) as (node,):
            old, new = up(node, "blog", "first"), node.projects_dir / "my journal"
            protect(node, safe)
        with hosts(1, NAME) as (node,):
            with killed_afterwards(node, f"--kit={safe}/kit.txt", f"--folder={old}={new}"):
                until(new.exists, "the folder is made", 200)
            arguments = until(lambda: advised(node), "status names the command", 30)
            for delay_s in itertools.count(0, 0.5):  # Each run is killed later than the last.
                with killed_afterwards(node, *arguments) as command:
                    if plans_to_restore_data(command):
                        poll(partial(has_objects, node), delay_s)
                assert advised(node) == arguments
                if poll(partial(has_objects, node), 1):
                    break
            assert not schedules(node)
            done = restore(node, *arguments)
            assert (done.returncode, "objects already" in done.stdout) == (0, True)
            assert ((new / "data/text").read_text(), len(schedules(node))) == ("first", 1)
            assert (advised(node), text_in(node, "blog")) == ([], "first")
            compose = "compose", "-f", str(new / "compose.yaml")
            node.edgek(*compose, "up", "-d", "--wait")
            assert (
                node.edgek(*compose, "exec", "-T", "app", "cat", "/data/text", input="") == "first"
            )
            assert not old.exists()

            # A kill just before the end leaves the mark, and this cluster's backups have begun.
            until(lambda: points(node)[-1]["own"], "this cluster has a backup", 200)
            mark = f"edgek.dev/restoring={node.name} {shlex.join(arguments)}"
            node.edgek("annotate", "namespace", "kube-system", mark)
            assert restore(node, *advised(node)).returncode == 0
            node.settled()


@pytest.mark.skipif(
    not all(map(shutil.which, ("docker-registry", "skopeo"))),
    reason="needs docker-registry and skopeo",
)
def test_only_the_service_whose_image_is_gone_waits():
    flag, image = f"--flag=--registries-insecure={REGISTRY}", f"{REGISTRY}/web:1"
    with elsewhere() as safe:
        storage = {"filesystem": {"rootdirectory": str(safe / "registry")}}
        settings = {"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}}
        (safe / "registry.yaml").write_text(json.dumps(settings))
        (safe / "image.tar").write_bytes(archives.docker(image, layer=archives.root_archive()))
        with hosts(1, NAME, flag) as (node,):
            argv = [*node.prefix, "docker-registry", "serve", f"{safe}/registry.yaml"]
            quiet = subprocess.DEVNULL
            with subprocess.Popen(argv, stdout=quiet, stderr=quiet, process_group=0) as registry:
                try:
                    until(lambda: ":5000 " in node.run("ss", "-ltn").stdout, "the registry listens")
                    places = f"docker-archive:{safe}/image.tar", f"docker://{image}"
                    node.run("skopeo", "copy", "--dest-tls-verify=false", *places)
                    up(node, "shop", "orders", web={"image": image, "stop_grace_period": "0s"})
                finally:
                    os.killpg(registry.pid, signal.SIGKILL)
            protect(node, safe)
        with hosts(1, NAME, flag) as (node,):
            done = restore(node, f"--kit={safe}/kit.txt")
            assert (done.returncode, "shop/web" in done.stderr) == (1, True)
            assert text_in(node, "shop") == "orders"
            assert not node.json("get", "backupschedule/offsite")["spec"].get("suspend")
            until(lambda: points(node)[-1]["own"], "this cluster has a backup", 200)
            assert (points(node)[-1]["complete"], advised(node)) == (True, [])
