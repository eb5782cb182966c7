"""A real agent and Podman on a disk that loses what was not synced, and the store's volumes."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.integration.pods.real_pods import Node
from tests.support.pods import archives
from tests.support.pods.podman_host import IMAGE, LAUNCHER, USER, PodmanHost, root_archive
from tests.support.pods.registry import Registry
from tests.support.polling import until
from tests.support.storage import disks

pytestmark = [pytest.mark.long, pytest.mark.podman, pytest.mark.timeout(400)]
APP = "localhost/app:1"
CONTENT = "intact " * 1000


def layer() -> bytes:
    """The busybox with one more file, so that it shares nothing with the host's other images."""
    own = archives.tar({"content": CONTENT.encode()})
    return own[: 512 + 14 * 512] + root_archive()


class Machine(Node):
    disk: disks.Disk

    @property
    def store(self) -> Path:
        return self.host.home / ".local/share/containers/storage"

    def cut_power_and_boot(self) -> None:
        self.disk.cut_power()
        subprocess.run([LAUNCHER, "--stop", "--user", USER, "--home", self.host.home], check=True)
        shutil.rmtree(self.host.runtime)
        self.disk.power_on()

    def sync(self) -> None:
        subprocess.run(["sync", "--file-system", self.host.home], check=True)

    def load_unsynced(self) -> Path:
        """Import as an agent does until its sync, and return the layer's file `content`."""
        archive = self.host.home / "app.tar"
        archive.write_bytes(archives.docker(APP, layer=layer()))
        self.host.run("sh", "-c", f"echo {APP} > {self.host.state}/imported-images")
        self.sync()
        self.host.podman("load", "-qi", str(archive))
        self.host.run("sh", "-c", "touch commit; sync commit")  # This writes only the journal.
        (file,) = self.store.glob("overlay/*/diff/content")
        return file

    def import_app(self) -> None:
        self.edgek("image", "import", "-", data=archives.docker(APP, layer=layer()))

    def status(self) -> str:
        return self.run("status").stdout.decode()

    def reads_content(self, pod: str) -> bool:
        return self.run("exec", pod, "--", "cat", "/content").stdout.decode() == CONTENT


@pytest.fixture
def machine(tmp_path) -> Iterator[Machine]:
    host, netns = PodmanHost("cut"), f"edgek-test-cut-{os.getpid()}"
    if reason := disks.lacking():
        pytest.skip(reason)
    machine = Machine(host, netns)
    machine.disk = disks.Disk(host.home, tmp_path / "disk")
    with ExitStack() as stack:
        stack.callback(machine.disk.remove)
        machine.disk.create()
        stack.enter_context(host)
        # This names the test's own network namespace, where its registry listens.
        subprocess.run(["ip", "netns", "attach", netns, str(os.getpid())], check=True)
        stack.callback(subprocess.run, ["ip", "netns", "del", netns], check=True)
        machine.sync()
        yield machine


def test_an_acknowledged_import_and_its_pod_survive(machine):
    with machine.agent():
        machine.import_app()
        machine.pod("web", APP)  # Podman builds its pause image now, and does not sync that.
        assert machine.outcome("web") == "running"
        machine.cut_power_and_boot()
    assert [f.read_text() for f in machine.store.glob("overlay/*/diff/content")] == [CONTENT]
    with machine.agent():
        until(lambda: machine.reads_content("web"), timeout_s=90)


def test_a_ruined_import_is_named_and_mended_by_importing_it_again(machine):
    file = machine.load_unsynced()
    machine.cut_power_and_boot()
    file.write_bytes(b"")  # The cut did that, unless something else synced all disks before it.
    with machine.agent():
        machine.pod("web", APP)
        until(lambda: f"damaged and kept: {APP}" in machine.status(), timeout_s=90)
        assert APP in machine.edgek("image", "ls")
        assert IMAGE in machine.edgek("image", "ls")
        machine.import_app()
        until(lambda: machine.reads_content("web"), timeout_s=90)
        until(lambda: "ImagesDamaged" not in machine.status(), timeout_s=90)
        until(lambda: not os.listdir(machine.store / "edgek-damaged-images"), timeout_s=90)


@pytest.mark.long
def test_a_damaged_layer_gets_no_new_image_and_its_images_keep_their_files(machine, monkeypatch):
    monkeypatch.setattr("tests.support.pods.registry._with_file", lambda archive, *_: archive)
    sibling, other = "localhost/sibling:1", "localhost/other:1"
    file = machine.load_unsynced()
    (machine.host.home / "s.tar").write_bytes(archives.docker(sibling, layer=layer(), mark="s"))
    machine.host.podman("load", "-qi", str(machine.host.home / "s.tar"))
    machine.host.run("sh", "-c", f"echo {sibling} >> {machine.host.state}/imported-images")
    file.write_text("changed")
    archive = archives.docker(other, layer=layer(), mark="other")
    refusal = f"shares a damaged layer with {APP}, {sibling}"
    with (
        Registry(layer(), "app:1") as registry,
        machine.agent(registries_insecure=[registry.address]),
    ):
        machine.pod("old", APP)
        assert machine.outcome("old") == "running"
        refused = machine.run("image", "import", "-", data=archive)
        assert refused.returncode != 0
        assert refusal in refused.stderr.decode()
        machine.edgek("run", "web", f"--image={registry.address}/app:1", "--", "sleep", "1000")
        assert refusal in machine.outcome("web")
        listed = machine.edgek("image", "ls")
        assert other not in listed
        assert registry.address not in listed

        machine.import_app()
        machine.edgek("image", "import", "-", data=archive)
        until(lambda: machine.reads_content("web"), timeout_s=90)
        machine.pod("lost", sibling)
        assert "edgek image import FILE` again" in machine.outcome("lost")
        remains = machine.store / "edgek-damaged-images"
        assert f"damaged and removed: {sibling}" in machine.status()
        assert str(remains) in machine.status()
        assert [f.read_text() for f in remains.glob("*/layer-1/content")] == ["changed"]


@pytest.mark.long
@pytest.mark.parametrize("lost", ["the record", "the manifest"])
def test_a_layer_of_an_interrupted_pull_is_not_used_again(machine, lost):
    file = machine.load_unsynced()
    machine.cut_power_and_boot()
    file.write_bytes(bytes(len(CONTENT)))
    records = machine.store / "overlay-images/images.json"
    *others, last = json.loads(records.read_text())
    shutil.rmtree(records.with_name(last["id"]))
    begun = [{"id": last["id"], "layer": last["layer"]}] if lost == "the manifest" else []
    records.write_text(json.dumps(others + begun))
    with machine.agent():
        machine.import_app()
        machine.pod("web", APP)
        until(lambda: machine.reads_content("web"), timeout_s=90)


@pytest.mark.long
def test_a_container_on_a_damaged_image_runs_until_the_image_is_imported_again(machine):
    file = machine.load_unsynced()
    with machine.agent() as agent:
        machine.pod("web", APP)
        assert machine.outcome("web") == "running"
        before = machine.container("web")["containerID"]
        agent.terminate()
        agent.wait()
    file.write_bytes(b"")
    shutil.rmtree(machine.store / "overlay-layers/edgek-intact-layers")  # as before an upgrade
    with machine.agent():
        until(lambda: f"damaged and kept: {APP}" in machine.status(), timeout_s=90)
        assert machine.container("web")["containerID"] == before
        machine.import_app()
        until(lambda: machine.reads_content("web"), timeout_s=90)
        until(lambda: "ImagesDamaged" not in machine.status(), timeout_s=90)


@pytest.mark.long
def test_a_pull_survives_and_a_ruined_one_is_pulled_again(machine):
    with Registry(layer(), "app:1") as registry:
        settings = {"registries_insecure": [registry.address]}
        with machine.agent(**settings):
            machine.edgek("run", "web", f"--image={registry.address}/app:1", "--", "sleep", "1000")
            assert machine.outcome("web") == "running"
            machine.cut_power_and_boot()
        (file,) = machine.store.glob("overlay/*/diff/content")
        assert file.read_text() == CONTENT
        file.write_bytes(b"")
        shutil.rmtree(machine.store / "overlay-layers/edgek-intact-layers")  # as before an upgrade
        with machine.agent(**settings):
            until(lambda: machine.reads_content("web"), timeout_s=90)
        assert registry.pulls("app") == 2


def test_leaked_volumes_give_back_their_locks_and_keep_their_files(machine):
    podman = machine.host.podman
    volumes = ("-v", "/tmp", "-v", "/empty", "-v", "named:/named")
    write = ("sh", "-c", "echo rows > /tmp/table")
    podman("run", "--name=old", "--network=none", "--user=1000", *volumes, IMAGE, *write)
    podman("rm", "old")
    with machine.agent():
        until(lambda: podman("volume", "ls", "-q") == "named\n", timeout_s=90)
    (kept,) = (machine.store / "edgek-leftover-volumes").iterdir()
    assert (kept / "_data/table").read_text() == "rows\n"
