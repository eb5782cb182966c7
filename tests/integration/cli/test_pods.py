"""cp, attach and port-forward as processes, against a real socket."""

import io
import os
import tarfile

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cli.containers import container_path, cp, portforward
from edgek.cli.containers.portforward import Port
from edgek.cli.containers.tar_records import FromTar, ToTar, relay
from edgek.client.failure import Failure
from edgek.cluster.store.api import Bind, Delete, PutStatus
from edgek.errors import PeerUnavailable
from edgek.storage.trees.errors import Refused
from tests.integration.cli.helpers import forwarded
from tests.support.clients import needs_busybox
from tests.support.objects.memberkit import node
from tests.support.server.command import COMMAND, POD, Edgek
from tests.support.server.serverkit import BusyboxPodIO, FakePodIO, serving

SERVICE = """
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{name: echo, port: 80, targetPort: 7}]}
"""


@pytest.fixture
async def edgek(tmp_path):
    async with serving(pod_io=BusyboxPodIO()) as world:
        await world.put_pod("pod", status={"phase": "Running"}, labels={"app": "web"})
        yield Edgek(world, tmp_path)


async def test_cp_needs_one_local_path_that_exists(edgek):
    assert "no such file" in await edgek("cp", str(edgek.home / "none"), "pod:/tmp", code=1)
    assert "exactly one of the two" in await edgek("cp", "a", "b", code=1)


@needs_busybox
async def test_a_large_file_goes_through_a_program_that_answers_while_it_reads(edgek):
    """A plain file is always ready to be read: sent whole first, it and the answer would block each
    other."""
    big = edgek.home / "big"
    big.write_bytes(os.urandom(1 << 20) * 8)
    words = [*COMMAND, "exec", "-i", "pod", "--", "cat"]
    with big.open("rb") as file, trio.fail_after(60):
        done = await trio.run_process(words, stdin=file, capture_stdout=True, env=edgek.environment)
    assert done.stdout == big.read_bytes()


def test_places_as_they_are_written(monkeypatch, tmp_path):
    monkeypatch.setenv("EDGEK_SOCKET", str(tmp_path / "none.sock"))
    assert cp.parse("web:/srv", "x") == ("x", "web", "/srv")
    assert cp.parse("shop/web:srv", "x") == ("shop", "web", "srv")
    assert cp.parse("deploy/web:srv", "x") == ("x", "deploy/web", "srv")
    assert cp.parse("./a:b", "x") == ("", "", "./a:b")
    for text in (":x", "web:"):
        with pytest.raises(Failure):
            cp.parse(text, "x")


def archive(*members):
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as made:
        for name, kind in members:
            member = tarfile.TarInfo(name)
            member.type = kind
            member.linkname = "/etc"
            made.addfile(member)
    data.seek(0)
    return data


@pytest.mark.parametrize("name", ["../x", "a/../../x", "link/x"], ids=lambda n: n)
def test_what_would_end_up_elsewhere_is_refused(tmp_path, name):
    target, other = tmp_path / "a", tmp_path / "other"
    target.mkdir()
    other.mkdir()
    (target / "link").symlink_to(other)
    with pytest.raises(Refused, match=r"outside the copied path|is a link, and a directory"):
        container_path.receive(FromTar(archive((name, tarfile.REGTYPE))), target)
    assert list(other.iterdir()) == []


def test_an_absolute_name_stays_inside_the_target(tmp_path):
    target, other = tmp_path / "a", tmp_path / "other"
    container_path.receive(FromTar(archive((str(other), tarfile.REGTYPE))), target)
    assert (target / other.relative_to("/")).is_file()
    assert not other.exists()


def test_a_file_replaces_a_link_instead_of_following_it(tmp_path):
    (tmp_path / "a").mkdir()
    (tmp_path / "a/file").symlink_to(tmp_path / "x")
    container_path.receive(FromTar(archive(("file", tarfile.REGTYPE))), tmp_path / "a")
    assert not (tmp_path / "x").exists()
    assert not (tmp_path / "a/file").is_symlink()


def test_an_archive_in_any_order_keeps_its_members():
    names = ("a/b/one", "c", "a/two", "a/fifo")
    kinds = (tarfile.REGTYPE, tarfile.SYMTYPE, tarfile.REGTYPE, tarfile.FIFOTYPE)
    out = io.BytesIO()
    relay(FromTar(archive(*zip(names, kinds, strict=True))), ToTar(out.write, "."))
    out.seek(0)
    with tarfile.open(fileobj=out) as made:
        assert made.getnames() == [".", "./a", "./a/b", "./a/b/one", "./c", "./a", "./a/two"]


@pytest.mark.parametrize("words", [("pod", ":7"), ("svc/web", ":80"), ("svc/web", ":echo")])
async def test_a_port_leads_into_the_pod(edgek, words):
    edgek.file.write_text(SERVICE)
    await edgek("apply", "-f", str(edgek.file))
    async with trio.open_nursery() as nursery:
        with trio.fail_after(60):
            process, port = await forwarded(edgek, nursery, *words)
            for _ in range(2):
                async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
                    await stream.send_all(b"hello" * 50_000)
                    await stream.send_eof()
                    assert b"".join([data async for data in stream]) == b"hello" * 50_000
        process.terminate()


async def test_a_port_that_leads_nowhere_is_said(edgek):
    assert "not found" in await edgek("port-forward", "none", "80", code=1)
    edgek.file.write_text(SERVICE)
    await edgek("apply", "-f", str(edgek.file))
    assert "has no port 81" in await edgek("port-forward", "svc/web", "81", code=1)
    await edgek.world.store.commit([PutStatus(POD, {"phase": "Succeeded"})])
    assert "no running pod" in await edgek("port-forward", "svc/web", "80", code=1)


async def test_of_several_pods_one_that_is_ready_and_stays_is_chosen(edgek):
    """By their names the one that leaves comes first, then one that is not ready."""
    edgek.file.write_text(SERVICE)
    await edgek("apply", "-f", str(edgek.file))
    ready = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
    for name in ("a-leaves", "well"):
        key = await edgek.world.put_pod(name, status=ready, labels={"app": "web"})
        if name == "a-leaves":
            await edgek.world.store.commit([Delete(key, grace_s=30)])
    for chosen in ("well", "pod", "a-leaves"):
        await edgek("attach", "-i", "svc/web", stdin=b"hello")
        assert edgek.world.pod_io.asked[-1]["pod"] == chosen
        await edgek.world.store.commit([Delete(ObjectKey("Pod", "default", chosen))])


async def test_a_port_of_a_pod_whose_host_is_away_is_said(tmp_path):
    async def remote(node):
        raise PeerUnavailable(f"reach node {node}: it is away", hint="edgek members")

    async with serving(remote=remote) as world, trio.open_nursery() as nursery:
        await world.put_pod("pod", node="n2", status={"phase": "Running"})
        process, port = await forwarded(Edgek(world, tmp_path), nursery, "pod", ":7")
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            assert await stream.receive_some() == b""
        said = b""
        with trio.fail_after(30):
            while b"edgek members" not in said:
                said += await process.stdout.receive_some()
        assert b"edgek: port 7: reach node n2: it is away\n" in said
        process.terminate()


def test_ports_as_they_are_written():
    assert portforward.parse("8080:80") == Port(8080, "80")
    assert portforward.parse("80") == Port(80, "80")
    assert portforward.parse(":http") == portforward.parse("http") == Port(0, "http")
    for text in ("", ":", "x:80", "99999:80"):
        with pytest.raises(Failure):
            portforward.parse(text)


async def test_attach_passes_input_and_output(edgek):
    assert await edgek("attach", "-i", "pod", stdin=b"hello") == "hello"


async def test_debug_adds_a_container_and_attaches_to_it(edgek):
    async def start_it():
        """What the pod's node would do."""
        with edgek.world.store.watch() as watcher:
            while not (doc := edgek.world.store.get(POD))["spec"].get("ephemeralContainers"):
                await watcher.batch()
        (added,) = doc["spec"]["ephemeralContainers"]
        state = {"name": added["name"], "state": {"running": {}}}
        status = {**doc["status"], "ephemeralContainerStatuses": [state]}
        await edgek.world.store.commit([PutStatus(POD, status)])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(start_it)
        words = ("debug", "pod", "-i", "--image", "busybox:1", "--", "cat", "-u")
        assert "hello" in await edgek(*words, stdin=b"hello")
    (added,) = edgek.world.store.get(POD)["spec"]["ephemeralContainers"]
    assert (added["image"], added["command"], added["stdin"]) == ("busybox:1", ["cat", "-u"], True)
    out = await edgek("debug", "pod", "--image", "x:1", "--target", "none", code=1)
    assert "no container named 'none'" in out


async def test_run_follows_a_pod_to_its_end_and_deletes_it(edgek, monkeypatch):
    key = ObjectKey("Pod", "default", "box")
    store = edgek.world.store
    monkeypatch.delattr(FakePodIO, "attach")  # Only `replay` has the output from the start.

    async def run_it():
        """What the pod's node would do."""

        async def tell(state):
            status = {"containerStatuses": [{"name": "box", "state": state}]}
            await store.commit([PutStatus(key, status)])

        with store.watch(["Pod"]) as watcher:
            while store.get(key) is None:
                await watcher.batch()
        await store.commit([Bind(key, "n1")])
        await tell({"running": {}})
        while not edgek.world.pod_io.sessions:
            await trio.testing.wait_all_tasks_blocked(0.01)
        await edgek.world.pod_io.sessions[-1].wait()
        await tell({"terminated": {"exitCode": 4}})

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run_it)
        words = ("run", "box", "--image=x:1", "-i", "--rm", "--restart=Never", "--", "-u")
        out = await edgek(*words, stdin=b"hello", code=4)
    assert out == "hellopod/box deleted\n"
    assert store.get(key)["metadata"]["deletionTimestamp"]
    assert "--rm needs -i" in await edgek("run", "x", "--image=x", "--rm", code=1)
    assert await edgek("run", "x", "--image=x") == "pod/x created\n"
    assert await edgek("expose", "pod/x", "--port=80") == "service/x exposed\n"
    assert "declares no port" in await edgek("expose", "pod/x", code=1)


async def test_run_says_that_somebody_deleted_its_pod(edgek):
    key, store = ObjectKey("Pod", "default", "box"), edgek.world.store

    async def delete_it():
        with store.watch(["Pod"]) as watcher:
            while store.get(key) is None:
                await watcher.batch()
        await store.commit([Delete(key)])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(delete_it)
        words = ("run", "box", "--image=x:1", "-i", "--rm", "--restart=Never")
        assert "was deleted while waiting" in await edgek(*words, code=1)


class Company:
    """A cluster's membership, as far as `edgek members` asks."""

    names = ("n1",)

    def members(self, _now):
        return {"me": "n1", "members": [
            {"name": name, "witness": False, "state": "alive", "address": "a", "sinceSeconds": 1}
            for name in self.names
        ]}  # fmt: skip


async def test_members_are_shown_again_when_one_comes(tmp_path):
    company = Company()
    async with serving(cluster=company) as world, trio.open_nursery() as nursery:
        process = await nursery.start(Edgek(world, tmp_path).run, "members", "-w")
        said = b""
        with trio.fail_after(60):
            while b"n1 *" not in said:
                said += await process.stdout.receive_some()
            await world.store.commit([node("n1")])  # nobody came: nothing to show
            company.names = ("n1", "n2")
            await world.store.commit([node("n2")])
            while b"n2" not in said:
                said += await process.stdout.receive_some()
        process.terminate()
    assert said.count(b"NAME") == 2
