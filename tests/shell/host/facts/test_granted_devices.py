"""Root's twins and the agent that follows them, in a /dev and a /sys of the test's own."""

from __future__ import annotations

import grp
import json
import os
import stat

import pytest
import trio
from click.testing import CliRunner

from edgek.api.grant import Grant
from edgek.api.kinds.pod import DEVICES_ATTACHED
from edgek.api.meta import get_condition
from edgek.cli.grants import device as command
from edgek.errors import Unavailable
from edgek.host.facts import device_nodes, grant_file
from edgek.host.facts.devices import Devices
from edgek.host.install.grants import device
from edgek.host.install.grants.base import Files
from edgek.host.install.system import InstallError
from edgek.pods.host import devices as of_pods
from tests.shell.server.rest.measured_nodes import two
from tests.support.pods import podman_rig
from tests.support.pods.podman_rig import pod_document, running_rig

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root to make devices")
SERIAL = "edgek.dev/serial"


class Board:
    """It also stands in for the agent's Grants."""

    def __init__(self, root):
        self.root, self.dev, self.grants, self.files = root, root / "dev", [], []
        self.dev.mkdir(0o755)

    def of(self, _):
        return tuple(self.grants)

    def node(self, name, major, minor, kind=stat.S_IFCHR, place=""):
        path = self.dev / name
        path.parent.mkdir(0o755, parents=True, exist_ok=True)
        os.mknod(path, kind | 0o660, os.makedev(major, minor))
        own = self.root / "sys/devices" / (place or name)
        link = self.root / "sys/dev" / device_nodes.number(str(path))
        for folder in (own, link.parent):
            folder.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(own)
        return own

    def plug(self, serial, n):
        own = self.node(f"ttyUSB{n}", 188, n, place=f"usb/{serial}/tty")
        facts = {"idVendor": "0403", "idProduct": "6001", "manufacturer": "FT\x1bDI"}
        for name, text in {**facts, "serial": serial}.items():
            (own.parent / name).write_text(f"{text}\n")
        (self.dev / "serial/by-id").mkdir(0o755, parents=True, exist_ok=True)
        (self.dev / "serial/by-id" / serial).symlink_to(f"../../ttyUSB{n}")
        device.sync()

    def pull(self, serial, n):
        (self.dev / "serial/by-id" / serial).unlink()
        (self.dev / f"ttyUSB{n}").unlink()
        device.sync(f"char/188:{n}")

    def give(self, pattern, **more):
        paths = pattern if pattern.startswith("usb:") else json.dumps(f"{self.dev}/{pattern}")
        grant = Grant(type="device", name=SERIAL, options={"paths": paths, **more})
        device.DEVICE.check(grant, ())
        self.grants[:] = [grant]
        grant_file.write(device.GRANTS, [grant_file.GrantEntry(grant)])
        device.DEVICE.apply(grant, Files(self.files.append, lambda: self.files))
        return grant

    def twins(self):
        top = self.dev / "edgek"
        return sorted(str(p.relative_to(top)) for p in top.rglob("*") if not p.is_dir())


@pytest.fixture
def board(tmp_path, monkeypatch):
    made = Board(tmp_path)
    places = {"DEV": str(made.dev), "NODES": f"{made.dev}/edgek", "SYS": tmp_path / "sys"}
    for name, value in places.items():
        monkeypatch.setattr(device_nodes, name, value)
    for name in ("RULES", "UNITS", "GRANTS"):
        monkeypatch.setattr(device, name, tmp_path / name)
    monkeypatch.setattr(device, "USER", grp.getgrgid(0).gr_name)
    monkeypatch.setattr(device, "system_disks", lambda: {"8:0"})
    monkeypatch.setattr(device, "has_systemd", lambda: False)
    return made


def test_each_name_has_a_twin_that_closes_with_its_device_or_its_grant(board):
    board.plug("A", 0)
    board.node("video0", 81, 0)
    grant = board.give("serial/by-id/*")
    assert board.twins() == ["serial/by-id/A", "ttyUSB0"]
    assert stat.S_IMODE((board.dev / "edgek").stat().st_mode) == 0o750
    (found,) = Devices((), board).attached
    assert (found.vendor, found.serial, found.usb, found.granted) == (
        "FTDI",
        "A",
        "0403:6001",
        True,
    )

    mounted = os.open(board.dev / "edgek/ttyUSB0", os.O_PATH)
    device.sync()
    assert stat.S_IMODE(os.fstat(mounted).st_mode) == 0o666
    device.sync("char/188:0")  # It was pulled, and is back before udev has told.
    assert stat.S_IMODE(os.fstat(mounted).st_mode) == 0
    os.close(mounted)
    assert board.twins() == ["serial/by-id/A", "ttyUSB0"]
    board.pull("A", 0)
    assert board.twins() == []
    assert (board.dev / "edgek/serial/by-id").is_dir()
    device.DEVICE.revoke(grant)
    assert not list(board.dev.glob("edgek*"))


@pytest.mark.parametrize("pattern", ["sda", "sg0", "bus/usb", "mem", "tty1", "shm/*", "*", "root"])
def test_what_reaches_the_system_is_refused_also_if_it_comes_later(board, pattern):
    board.give(pattern)
    board.node("sda", 8, 0, stat.S_IFBLK, "usb/1/scsi/block/sda")
    (board.node("sg0", 21, 0, place="usb/1/scsi/generic/sg0") / "device").symlink_to("../..")
    board.node("bus/usb/001/002", 189, 1, place="usb/1")
    board.node("mem", 1, 1)
    board.node("tty1", 4, 1)
    board.node("shm/planted", 188, 9)
    (board.dev / "shm").chmod(0o1777)
    (board.dev / "root").symlink_to("sda")
    device.sync()
    assert board.twins() == []
    with pytest.raises(InstallError, match="so pods cannot have it"):
        board.give(pattern)


def test_a_usb_id_finds_its_node_and_odd_text_stays_out_of_the_rule(board):
    board.plug("A", 0)
    board.node("bus/usb/001/007", 189, 6, place="usb/A")
    board.node("bus/usb/001/008", 189, 7, place="usb/B")
    board.give("usb:0403:6001")
    assert board.twins() == ["bus/usb/001/007"]
    board.give('x", RUN+="evil $y %k')
    assert "evil" not in next(device.RULES.iterdir()).read_text()


@pytest.mark.parametrize(
    ("words", "name"),
    [(["/dev/ttyUSB0"], "edgek.dev/ttyusb0"), (["/dev/dri/", "--class", "gpu"], "edgek.dev/gpu")],
)
def test_the_command_names_the_class(board, monkeypatch, words, name):
    monkeypatch.setattr(command.common, "give", board.grants.append)
    assert CliRunner().invoke(command.device, words).exit_code == 0
    assert [(g.name, g.options) for g in board.grants] == [(name, {"paths": words[0].rstrip("/")})]


def test_containers_keep_their_sticks_when_the_kernel_swaps_the_names(board):
    board.give("ttyUSB*")
    board.plug("A", 0)
    board.plug("B", 1)
    devices = Devices((), board)
    had = [devices.take(uid, "c", {SERIAL: 1}) for uid in "ab"]
    with pytest.raises(Unavailable):
        devices.take("third", "c", {SERIAL: 1})
    assert not devices.let_go_if_changed("a", "c")
    board.pull("A", 0)
    board.pull("B", 1)
    board.plug("B", 0)
    board.plug("A", 1)
    devices.look()
    assert all(devices.let_go_if_changed(uid, "c") for uid in "ab")
    for uid, (path, link) in zip("ab", had, strict=True):
        now = devices.take(uid, "c", {SERIAL: 1})
        assert (now[0] != path, now[1]) == (True, link)


def test_each_container_of_a_shared_class_gets_all_its_devices(board):
    board.give("dri", shared="true")
    assert int(Devices((), board).counts[SERIAL]) == 0
    board.node("dri/card0", 226, 0)
    board.node("dri/renderD128", 226, 128)
    device.sync()
    devices, both = Devices((), board), (f"{board.dev}/dri/card0", f"{board.dev}/dri/renderD128")
    assert [devices.take(uid, "c", {SERIAL: 1}) for uid in "ab"] == [both, both]
    assert int(devices.counts[SERIAL]) == 100


async def test_a_pod_stops_without_its_stick_and_runs_with_it(board, monkeypatch, autojump_clock):
    board.give("serial/by-id/*")
    board.plug("A", 0)
    devices = Devices((), board)
    board.listen = lambda _: None
    monkeypatch.setattr(podman_rig, "Devices", lambda *_: devices)
    monkeypatch.setattr(of_pods, "PROC", board.root / "proc")
    async with running_rig(board.root) as rig, trio.open_nursery() as nursery:
        await nursery.start(devices.run, lambda: None)

        def lacks():
            found = get_condition(rig.status("a").conditions, DEVICES_ATTACHED)
            return found.message if found else ""

        def sources():
            made = rig.runtime.payloads[rig.runtime.find("main").id]
            assert "annotations" not in made
            return {m["destination"]: m["source"] for m in made["mounts"]}

        rig.create(pod_document("a", container={"resources": {"limits": {SERIAL: "1"}}}))
        await rig.until_phase("a", "Running")
        assert sources()[f"{board.dev}/serial/by-id/A"] == f"{board.dev}/edgek/serial/by-id/A"
        table = board.root / "proc" / str(rig.runtime.find("main").pid) / "mountinfo"
        table.parent.mkdir(parents=True)
        table.write_text("9 8 0:5 /edgek/ttyUSB0//deleted /dev/ttyUSB0 rw - devtmpfs udev rw\n")
        board.pull("A", 0)
        await rig.until(lambda: "waits for a device" in lacks())
        assert "lost the device" in rig.events("Killing")[0]
        table.unlink()
        board.plug("A", 1)
        await rig.until(lambda: not lacks() and rig.status("a").container_statuses[0].ready)
        assert f"{board.dev}/ttyUSB1" in sources()
        assert rig.status("a").container_statuses[0].last_state.terminated.reason == "CutOff"
        nursery.cancel_scope.cancel()


async def test_after_a_restart_of_the_agent_a_returning_device_is_awaited_with_its_twin(
    board, monkeypatch, autojump_clock
):
    stick = f"{board.dev}/ttyUSB0"
    board.give("ttyUSB0")
    board.plug("A", 0)
    devices = Devices((), board)
    board.listen = lambda _: None
    monkeypatch.setattr(podman_rig, "Devices", lambda *_: devices)
    monkeypatch.setattr(of_pods, "PROC", board.root / "proc")
    monkeypatch.setattr(of_pods, "is_device", lambda path: path == stick)
    monkeypatch.setattr(of_pods, "host_paths", lambda *_: [stick])
    volumes = [{"name": "stick", "hostPath": {"path": stick}}]
    container = {"volumeMounts": [{"name": "stick", "mountPath": "/dev/radio"}]}
    async with running_rig(board.root) as rig, trio.open_nursery() as nursery:
        await nursery.start(devices.run, lambda: None)
        rig.create(pod_document("a", volumes=volumes, container=container))
        await rig.until_phase("a", "Running")
        rig.stop()
        await trio.sleep(1)
        await rig.start(nursery)
        await trio.sleep(1)

        table = board.root / "proc" / str(rig.runtime.find("main").pid) / "mountinfo"
        table.parent.mkdir(parents=True)
        table.write_text("9 8 0:5 /edgek/ttyUSB0//deleted /dev/radio rw - devtmpfs udev rw\n")
        board.pull("A", 0)
        await rig.until(lambda: not rig.status("a").container_statuses[0].ready)
        table.unlink()
        board.node("ttyUSB0", 188, 0)  # udev has not made its twin yet.
        await trio.sleep(3 * of_pods.RECHECK_S)
        assert not rig.status("a").container_statuses[0].ready

        device.sync()
        await rig.until(lambda: rig.status("a").container_statuses[0].ready)
        nursery.cancel_scope.cancel()


async def listed(world, query=""):
    return (await (await world.client()).ask("GET", f"/apis/edgek.dev/v1/devices{query}")).json()


@pytest.mark.real_clock
async def test_each_host_lists_what_could_be_granted(board, monkeypatch):
    monkeypatch.setattr("edgek.server.rest.metrics.ANSWER_S", 120)
    board.plug("A", 0)
    board.plug("console", 1)
    (board.root / "sys/class/tty/console").mkdir(parents=True)
    (board.root / "sys/class/tty/console/active").write_text("tty0 ttyUSB1\n")
    board.node("bus/usb/001/007", 189, 6, place="usb/A")
    for n, (name, kind) in enumerate({"hub": "09", "radio": "00", "disk": "00"}.items()):
        own = board.node(f"bus/usb/001/00{n}", 189, n, place=f"usb/{name}")
        for fact, text in {"idVendor": "0bda", "idProduct": "2838", "bDeviceClass": kind}.items():
            (own / fact).write_text(text)
    board.node("sda", 8, 0, stat.S_IFBLK, "usb/disk/scsi/block/sda")
    board.node("video0", 81, 0)
    board.node("tty1", 4, 1)
    (gpu := board.node("dri/card0", 226, 0) / "device").mkdir()
    (gpu / "vendor").write_text("0x8086\n")
    async with two() as (near, way):
        answer = await listed(near)
        assert answer["silent"] == []
        for node in ("n1", "n2"):
            own = (d for d in answer["items"] if d["node"] == node)
            assert [(d["grantAs"], d.get("vendor"), d.get("serial")) for d in own] == [
                ("usb:0bda:2838", None, None),
                (f"{board.dev}/dri/card0", "Intel", None),
                (f"{board.dev}/serial/by-id/A", "FTDI", "A"),
                (f"{board.dev}/video0", None, None),
            ]
        assert {d["node"] for d in (await listed(near, "?node=n2"))["items"]} == {"n2"}
        way.away = True
        assert (await listed(near, "?node=n1"))["silent"] == []
        assert [each["node"] for each in (await listed(near))["silent"]] == ["n2"]

        way.away = False
        monkeypatch.setattr(device, "system_disks", (board.root / "gone").read_text)
        answer = await listed(near)
        assert (answer["items"], [each["node"] for each in answer["silent"]]) == ([], ["n1", "n2"])
