"""A service without a health check, under Debian's s6, beside a second server that stays up."""

from __future__ import annotations

import io
import json
import re
import shutil
import subprocess
import tarfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.api.stored.update_record import merged
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.terminal import in_terminal
from tests.e2e.harness.updates import REGISTRY, push, running
from tests.support.pods import archives
from tests.support.pods.podman_host import root_archive
from tests.support.polling import until

NAME = "trial"
S6 = ("s6-svscan", "s6-supervise")
SERVE = "httpd -f -h /data -p"
# What each version's web server does once it has stamped the data.
VERSIONS = {
    "good": f"exec {SERVE} 3000",
    "better": f"exec {SERVE} 3000",
    "dead": "exit 1",
    "brief": f"exec busybox timeout 4 {SERVE} 3000",
    "slow": f"until [ -e /data/migrated ]; do sleep 1; done; exec {SERVE} 3000",
    "moved": f"exec {SERVE} 8080",
    "crashing": "kill 1",
}
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(
        not all(map(shutil.which, (*S6, "docker-registry", "skopeo"))),
        reason="needs s6, docker-registry and skopeo",
    ),
]


def image(version: str) -> bytes:
    """Return an archive of BusyBox and s6 that runs this version."""
    programs = [str(shutil.which(name)) for name in S6]
    linked = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=True).stdout
    paths = sorted({*programs, *re.findall(r"(/\S+) \(0x", linked)})
    files = {path.lstrip("/"): Path(path).read_bytes() for path in paths}
    stamp = f"echo starting {version}; echo {version} >>/data/versions"
    files["service/web/run"] = f"#!/bin/sh\n{stamp}\n{VERSIONS[version]}\n".encode()
    files["service/side/run"] = f"#!/bin/sh\nexec {SERVE} 2200\n".encode()
    root = io.BytesIO(root_archive())
    with tarfile.open(fileobj=root, mode="a") as tar:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.mode = 0o755
            entry.size = len(content)
            tar.addfile(entry, io.BytesIO(content))
    about = json.loads(archives.config(root.getvalue(), version))
    about["config"] = {
        "Cmd": [programs[0], "/service"],
        "ExposedPorts": {"2200/tcp": {}, "3000/tcp": {}},
    }
    manifest = json.dumps([{"Config": "app.json", "Layers": ["app.tar"]}]).encode()
    parts = {"app.json": json.dumps(about).encode(), "app.tar": root.getvalue()}
    return archives.tar({"manifest.json": manifest, **parts})


@pytest.fixture(scope="module")
def host() -> Iterator[Node]:
    with hosts(1, NAME, f"--flag=--registries-insecure={REGISTRY}") as nodes:
        yield nodes[0]


class Forge:
    """A project with one service, as its owner handles it."""

    def __init__(self, host: Node, name: str, folder: Path) -> None:
        self.host = host
        self.name = name
        self.folder = folder
        self.service = ("deploy/forge", "-n", name)
        self.text = ""

    def publish(self, version: str, tag: str = "") -> None:
        archive = self.folder / "image.tar"
        archive.write_bytes(image(version))
        push(self.host, archive, f"{self.name}:{tag or version}")

    def apply(self, tag: str, *flags: str, **keys: object) -> subprocess.CompletedProcess[str]:
        if tag in VERSIONS:
            self.publish(tag)
        forge = {"image": f"{REGISTRY}/{self.name}:{tag}", "restart": "always", **keys}
        services = {"forge": {**forge, "volumes": ["data:/data"]}}
        self.text = json.dumps({"name": self.name, "services": services, "volumes": {"data": {}}})
        return self.host.run("edgek", "apply", "-f", "-", *flags, input=self.text, check=False)

    def up(self, tag: str) -> subprocess.CompletedProcess[str]:
        """Edit the tag in the file that was last applied, and run `compose up`."""
        doc = json.loads(self.text)
        doc["services"]["forge"]["image"] = f"{REGISTRY}/{self.name}:{tag}"
        up = ("edgek", "compose", "-f", "-", "up", "-d", "--pull", "always")
        done = self.host.run(*up, input=json.dumps(doc), check=False)
        print(done.stdout, done.stderr)
        return done

    def begin(self, **keys: object) -> None:
        """Run the good version under the tag `latest`, until its ports are known."""
        self.publish("good", "latest")
        done = self.apply("latest", "--wait", **keys)
        assert done.returncode == 0, done.stderr
        history = ("get", "projecthistory", "-n", self.name, "-o", "json")
        until(lambda: "2200 3000" in self.host.edgek(*history), "its ports are recorded", 60)

    def phase(self) -> str:
        update = merged(self.host.json("get", *self.service)["metadata"]["annotations"])
        return update.group.phase if update and update.group else ""

    def wait_for(self, words: str) -> str:
        """Return what `edgek why` says, once it has these words."""
        for _ in range(60):
            why = self.host.edgek("why", *self.service)
            if words in why:
                return why
            time.sleep(2)
        raise AssertionError(f"it never said {words!r}:\n{why}")

    def versions(self) -> set[str]:
        """Return the versions that have stamped the present data."""
        read = ("edgek", "exec", *self.service, "--", "cat", "/data/versions")
        until(lambda: self.host.run(*read, check=False).stdout, "it runs", 60)
        return set(self.host.run(*read).stdout.split())


@pytest.fixture
def forge(host: Node, tmp_path: Path) -> Iterator[Forge]:
    storage = {"filesystem": {"rootdirectory": str(tmp_path / "registry")}}
    settings = tmp_path / "registry.yaml"
    settings.write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}})
    )
    with running(host, tmp_path / "requests", "docker-registry", "serve", str(settings)):
        until(lambda: ":5000 " in host.run("ss", "-ltn").stdout, "the registry listens", 30)
        yield Forge(host, f"p{archives.digest(bytes(tmp_path))[:6]}", tmp_path)


def test_edgek_update_undoes_what_is_dead_under_s6(forge: Forge) -> None:
    forge.begin(**{"x-edgek": {"update": {"deadline": "15s"}}})
    for version, fault in (("dead", "nothing listens on port 3000"), ("brief", "keeps closing")):
        forge.publish(version, "latest")
        done = forge.host.run("edgek", "update", "-n", forge.name, check=False)
        print(done.stdout, done.stderr)
        assert done.returncode == 1
        assert re.search(f"The upgrade of .* failed: .*{fault}", done.stdout)
        assert f"forge | starting {version}" in done.stderr
        assert forge.versions() == {"good"}


def test_a_slow_version_and_a_moved_port_are_not_rewound(forge: Forge) -> None:
    keys = {"x-edgek": {"update": {"deadline": "5s"}}, "ports": ["3000:3000"]}
    forge.begin(**keys)
    forge.apply("slow", **keys)
    assert "is Unsettled" in forge.wait_for(f"edgek project restore {forge.name} --before-update")
    forge.host.edgek("exec", *forge.service, "--", "sh", "-c", ": >/data/migrated")
    forge.host.edgek("rollout", "status", *forge.service)
    assert forge.apply("moved", "--wait", ports=["3000:8080"]).returncode == 0
    assert forge.phase() == "Probation"
    assert forge.versions() == {"good", "slow", "moved"}


def test_exits_rewind_an_edited_tag_and_fail_the_wait(forge: Forge) -> None:
    forge.begin()
    done = forge.apply("crashing", "--wait")
    assert done.returncode == 1
    assert "its update was rolled back" in done.stderr
    assert forge.versions() == {"good"}
    print(done.stderr, forge.host.edgek("events", "-n", forge.name))


@pytest.mark.parametrize("moves_tag", [False, True])
def test_a_second_upgrade_that_crashes_keeps_the_first(forge: Forge, moves_tag: bool) -> None:
    forge.begin()
    for version, phase in (("better", "Probation"), ("crashing", "RolledBack")):
        tag = "latest" if moves_tag else version
        forge.publish(version, tag)
        said = forge.up(tag).stderr
        assert ("Taken" in said, "A failure returns" in said, forge.phase()) == (True, False, phase)
    assert forge.versions() == {"good", "better"}


def test_up_says_where_a_failure_returns_after_a_version_that_does_not_work(forge: Forge) -> None:
    forge.begin()
    forge.apply("dead")
    forge.wait_for("nothing listens on port 3000")
    forge.publish("better")
    said = forge.up("better").stderr
    assert f"A failure returns to {REGISTRY}/{forge.name}:latest and the data of " in said
    (accept,) = re.findall(r"`edgek (update .* --accept)`", said)
    forge.host.edgek(*accept.split())
    until(lambda: forge.phase() == "Passed", "the update passes", 30)


def test_the_keys_extend_undo_and_accept(forge: Forge) -> None:
    forge.begin()
    forge.publish("dead", "latest")
    answers = {"| starting dead": "e", "more to become ready": "u", "[y/N]": "y\n"}
    code, shown = in_terminal(
        forge.host, ("update", "-n", forge.name, "--all", "--timeout=2m"), answers
    )
    assert (code, "was undone" in shown, forge.versions()) == (1, True, {"good"})
    forge.apply("slow")
    status = ("rollout", "status", *forge.service, "--timeout=2m")
    code, _ = in_terminal(forge.host, status, {"| starting slow": "a"})
    assert (code, forge.phase()) == (0, "Passed")


def test_the_ports_outlast_a_down_and_a_power_cut_ends_rewinding(forge: Forge) -> None:
    forge.begin()
    forge.host.edgek("delete", "-f", "-", input=forge.text)
    forge.apply("dead")
    forge.wait_for("nothing listens on port 3000")
    cluster("kill", forge.host.name, name=NAME)
    cluster("restart", forge.host.name, name=NAME)
    why = forge.wait_for("port 3000, where the old version did; nothing is rewound")
    assert "node1 restarted during the probation" in why
    (logs,) = re.findall(r"`edgek (compose -p \S+ logs \S+)`", why)
    assert "starting dead" in forge.host.edgek(*logs.split())
    forge.host.edgek("project", "restore", forge.name, "--before-update", "--yes")
    assert forge.versions() == {"good"}
