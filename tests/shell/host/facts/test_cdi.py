"""CDI specs: counted, shared out, followed, and used by NVIDIA's runtime class."""

from __future__ import annotations

import json

import pytest
import trio

from edgek.api.grant import Grant
from edgek.errors import Unavailable
from edgek.host.facts import devices as module
from edgek.host.facts.devices import SHARES, Devices
from edgek.host.runtime.model import Image
from tests.support.pods import cdi
from tests.support.pods.cdi import GPU
from tests.support.pods.podman_rig import IMAGE, pod_document, running_rig

FIRST, SECOND = f"{GPU}=0", f"{GPU}=1"


class SpecFolders:
    def __init__(self, root):
        self.root, self.spec = root, cdi.spec(root, root)
        for name in ("nvidia0", "nvidia1", "nvidiactl", "libcuda.so.1"):
            (root / name).touch()

    def write(self, spec=None, at="etc/cdi/nvidia.yaml"):
        path = self.root / at
        path.parent.mkdir(exist_ok=True)
        path.write_text(spec if isinstance(spec, str) else json.dumps(spec or self.spec))


@pytest.fixture
def host(tmp_path, monkeypatch):
    for name in ("run", "etc"):
        (tmp_path / name).mkdir()
    monkeypatch.setattr(module, "CDI", (f"{tmp_path}/run/cdi", f"{tmp_path}/etc/cdi"))
    return SpecFolders(tmp_path)


def counts(devices):
    return {name: int(n) for name, n in devices.counts.items()}


def test_a_gpu_counts_once_and_has_one_container(host):
    host.write()
    devices = Devices()
    assert counts(devices) == {GPU: 2}
    assert devices.take("a", "main", {GPU: 1}) == (FIRST,)
    assert devices.take("b", "main", {GPU: 1}) == (SECOND,)
    with pytest.raises(Unavailable, match="0 are free"):
        devices.take("c", "main", {GPU: 1})
    restarted = Devices()
    restarted.hold("a", "main", [FIRST])
    assert restarted.take("c", "main", {GPU: 1}) == (SECOND,)


def test_all_counts_alone_and_the_spec_in_run_wins(host):
    host.write(host.spec | {"devices": host.spec["devices"][-1:]})
    assert Devices().take("a", "main", {GPU: 1}) == (f"{GPU}=all",)
    host.write(cdi.spec("/gone", "/gone"))
    assert counts(Devices()) == {GPU: 0}
    host.write(at="run/cdi/nvidia.json")
    assert counts(Devices()) == {GPU: 2}


def test_the_setting_keeps_its_class(host):
    host.write()
    assert Devices([f"{GPU}=/dev/null"]).take("a", "main", {GPU: 1}) == ("/dev/null",)


def test_a_shared_grant_gives_each_container_all_gpus(host):
    class Granted:
        def of(self, type):
            return (
                Grant(type=type, name=GPU, options={"paths": "/dev/no-such", "shared": "true"}),
            )

    host.write()
    devices = Devices((), Granted())
    assert counts(devices) == {GPU: SHARES}
    assert [devices.take(uid, "main", {GPU: 1}) for uid in "ab"] == [(FIRST, SECOND)] * 2


@pytest.mark.parametrize(
    "text",
    ["", "[", "[1]", "kind: a/b", "{kind: a/b, devices: [1]}",
     "{kind: a/b, devices: [{name: 'x,y', containerEdits: {}}]}",
     "{kind: a/b, devices: [{name: x, containerEdits: {deviceNodes: [{path: 1}]}}]}"],
)  # fmt: skip
def test_a_bad_spec_is_logged_once_and_left_out(host, text, caplog):
    host.write()
    host.write(text, "etc/cdi/bad.yaml")
    devices = Devices()
    assert not devices.look()
    assert counts(devices) == {GPU: 2}
    assert caplog.text.count("devices.bad_cdi_spec") == 1


@pytest.mark.real_clock
async def test_specs_and_their_nodes_are_followed(host):
    devices, changed = Devices(), trio.lowlevel.ParkingLot()

    async def until(wanted):
        while counts(devices) != wanted:
            await changed.park()

    async with trio.open_nursery() as nursery:
        await nursery.start(devices.run, changed.unpark_all)
        host.write()
        await until({GPU: 2})
        (host.root / "nvidiactl").unlink()
        await until({GPU: 0})
        (host.root / "nvidiactl").touch()
        await until({GPU: 2})
        host.write(host.spec | {"devices": host.spec["devices"][:1]})
        await until({GPU: 1})
        (host.root / "etc/cdi/nvidia.yaml").unlink()
        await until({})
        nursery.cancel_scope.cancel()


def visible(value):
    return {"env": [{"name": "NVIDIA_VISIBLE_DEVICES", "value": value}]}


@pytest.mark.parametrize(
    ("runtime_class", "container", "given"),
    [("nvidia", {}, [FIRST, SECOND]),
     ("nvidia", visible("GPU-bb"), [f"{GPU}=GPU-bb"]),
     ("nvidia", visible(""), []),
     ("nvidia", {"resources": {"limits": {GPU: "1"}}}, [FIRST]),
     (None, visible("all"), [])],
)  # fmt: skip
async def test_the_variable_counts_only_with_the_class(host, runtime_class, container, given):
    host.write()
    async with running_rig(host.root / "agent") as rig:
        rig.runtime.local[IMAGE] = Image("sha256:cuda", gpus="all")
        rig.create(pod_document("web", runtimeClassName=runtime_class, container=container))
        await rig.until_phase("web", "Running")
        made = [d["path"] for p in rig.runtime.payloads.values() for d in p.get("devices", ())]
        assert made == given


async def test_a_pod_waits_for_what_its_spec_lacks(host):
    async def waits(name, words, **container):
        rig.create(pod_document(name, runtimeClassName="nvidia", container=container))
        await rig.until(lambda: words in str(rig.status(name).container_statuses))

    async with running_rig(host.root / "without") as rig:
        await waits("none", "needs a CDI spec with a GPU")
    host.write()
    (host.root / "libcuda.so.1").unlink()
    async with running_rig(host.root / "agent") as rig:
        await waits("typo", f"has the device {GPU}=7", **visible("7"))
        await waits("old", "libcuda.so.1: No such file", resources={"limits": {GPU: "1"}})
        (host.root / "libcuda.so.1").touch()
        await rig.until_phase("old", "Running")
