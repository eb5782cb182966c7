"""A node reports the ports that Services need and that a ready pod does not listen on."""

import trio
import yaml

from edgek.api.decoding.decode import admit
from edgek.api.kinds.hostports import AS_DOCKER
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply
from edgek.network.backends import Sockets, sockets_of
from edgek.pods.probes import listening
from tests.support.benches.controllerkit import service_yaml
from tests.support.pods.podman_rig import Rig, pod_document


def listen(proc, pid, *addresses):
    net = proc / str(pid) / "net"
    net.mkdir(parents=True, exist_ok=True)
    (net / "tcp").write_text(
        "heading\n" + "".join(f"0: {a} 0:0 0A 0 0 0 0 0 1\n" for a in addresses)
    )


def send_to(rig, port):
    doc = yaml.safe_load(service_yaml(ports=f"[{{port: {port}}}]"))
    doc["metadata"]["namespace"] = "default"
    rig.store.commit_now([Apply(ObjectKey("Service", "default", "web"), admit(doc, create=True))])


async def test_it_looks_until_the_port_is_open(tmp_path, monkeypatch, autojump_clock):
    proc = tmp_path / "proc"
    monkeypatch.setattr(listening, "PROC", proc)
    rig, pod = Rig(tmp_path), pod_document("web")
    pod["metadata"]["labels"] = {"app": "web"}
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod)
        await rig.until_phase("web", "Running")
        pid = rig.runtime.find("main").pid
        listen(proc, pid, "00000000:1F90", "0100007F:0050")
        send_to(rig, 80)
        await rig.until(lambda: sockets_of(rig.pod("web")) == Sockets((80,), (8080,), (80,)))
        listen(proc, pid, "00000000:0050")
        await rig.until(lambda: sockets_of(rig.pod("web")) == Sockets())

        listen(proc, pid)
        await trio.sleep(600)
        assert sockets_of(rig.pod("web")) == Sockets(), "a healthy pod is not polled"
        send_to(rig, 81)
        await rig.until(lambda: sockets_of(rig.pod("web")) == Sockets((81,)))
        rig.stop()


async def test_an_optional_published_port_is_reported_and_then_left_alone(
    tmp_path, monkeypatch, autojump_clock
):
    monkeypatch.setattr(listening, "tcp_listeners", lambda _: (set(heard), set()))
    heard = {8080}
    rig, pod = Rig(tmp_path), pod_document("web")
    pod["metadata"]["annotations"] = {AS_DOCKER: "true"}
    pod["spec"]["containers"][0]["ports"] = [{"containerPort": n, "hostPort": n} for n in (80, 81)]
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod)
        await rig.until_phase("web", "Running")
        await trio.sleep(2 * listening.OPTIONAL_S)
        assert sockets_of(rig.pod("web")) == Sockets((80, 81), (8080,))
        heard = {80}
        await trio.sleep(20)
        assert sockets_of(rig.pod("web")) == Sockets((81,), (80,))
        heard = set()
        await trio.sleep(600)
        assert sockets_of(rig.pod("web")) == Sockets((81,), (80,)), "it is not polled"
        rig.stop()


async def test_the_dataplane_hears_which_published_ports_lack_ipv6(
    tmp_path, monkeypatch, autojump_clock
):
    proc = tmp_path / "proc"
    monkeypatch.setattr(listening, "PROC", proc)
    rig, pod = Rig(tmp_path), pod_document("web")
    pod["metadata"]["labels"] = {"app": "web"}
    pod["metadata"]["annotations"] = {AS_DOCKER: "true"}
    pod["spec"]["containers"][0]["ports"] = [{"containerPort": n, "hostPort": n} for n in (80, 81)]
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod)
        await rig.until_phase("web", "Running")
        pid = rig.runtime.find("main").pid
        listen(proc, pid, "00000000:0050", "00000000:0051", "00000000:0052")
        (proc / str(pid) / "net/tcp6").write_text(f"heading\n0: {'0' * 32}:0051 0:0 0A 0 0 0 0 0 1")
        send_to(rig, 80)  # This makes it look again.
        await rig.until(lambda: rig.reach.ipv4_only == {rig.pod("web").key: {80}})
        rig.stop()
