"""Images are copied between two real Podmans. A socket pair stands in for the members' TLS."""

from __future__ import annotations

import gzip
import io
import json
import os
import random
import socket
import subprocess
import time
from contextlib import contextmanager, suppress

import pytest
import trio

from edgek.cluster.security import joining
from edgek.config import Config
from edgek.errors import EdgekError, PeerUnavailable, Unavailable
from edgek.host.runtime.image_names import digests_in
from edgek.host.runtime.podman.client import Client
from edgek.images import archive
from edgek.images.peers import spool, wire
from edgek.images.peers.transfers import Transfers
from tests.support.pods import archives
from tests.support.pods.podman_host import PodmanHost

pytestmark = pytest.mark.podman

MB = 1 << 20


@contextmanager
def serving(name):
    with PodmanHost(name) as host:
        argv = ["podman", "--cgroup-manager=cgroupfs", "system", "service", "-t0"]
        with subprocess.Popen([*host.prefix(), *argv, f"unix://{host.socket}"]) as service:
            try:
                while not host.socket.exists():
                    assert service.poll() is None
                    time.sleep(0.05)
                yield host
            finally:
                service.terminate()


@pytest.fixture(scope="module")
def source():
    with serving("sender") as host:
        yield host


@pytest.fixture(scope="module")
def target():
    with serving("receiver") as host:
        yield host


def layer(size):
    return archives.tar({f"file-{random.random()}": os.urandom(size)})


def load(host, *layers, architecture="amd64"):
    """Store an image, and return its id."""
    digests = [archives.digest(one) for one in layers]
    rootfs = {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in digests]}
    config = json.dumps({"architecture": architecture, "os": "linux", "rootfs": rootfs}).encode()
    entry = {"Config": "config.json", "Layers": digests}
    files = {"manifest.json": json.dumps([entry]).encode(), "config.json": config}
    file = host.home / "image.tar"
    file.write_bytes(archives.tar(files | dict(zip(digests, layers, strict=True))))
    host.podman("load", "-i", str(file))
    return archives.digest(config)


def inspect(host, name):
    return next(iter(json.loads(host.podman("image", "inspect", name, check=False))), None)


class Link:
    """Connects a receiver to a sender. A node's name says what goes wrong after a layer's first
    megabyte: it "dies", "stalls" or "corrupts"."""

    def __init__(self, nursery, source, target, state):
        self.bytes = 0
        self._nursery = nursery
        self._sender = self._transfers(Config(node_name="a", podman_socket=source.socket))
        config = Config(node_name="b", podman_socket=target.socket, state_dir=state)
        self.files = config.images_incoming
        self.receiver = self._transfers(config)
        self.fetch = self.receiver.fetch
        self.runtime = self.receiver._runtime

    def _transfers(self, config):
        async def run():
            with client:
                await client.run()

        client = Client(config)
        self._nursery.start_soon(run)
        return Transfers(config, client, self.connect)

    async def connect(self, node):
        near, far = (
            trio.SocketStream(trio.socket.from_stdlib_socket(s)) for s in socket.socketpair()
        )
        self._nursery.start_soon(self._serve, far, node)
        return near

    async def _serve(self, stream, node):
        send, sent = stream.send_all, 0

        async def send_all(data):
            nonlocal sent
            if sent > MB and node == "dies":
                raise trio.BrokenResourceError
            if sent > MB and node == "stalls":
                await trio.sleep_forever()
            if sent > MB and node == "corrupts" and len(data) > 1000:
                data = data[:-1] + bytes([data[-1] ^ 1])
            sent += len(data)
            self.bytes += len(data)
            await send(data)

        stream.send_all = send_all
        async with stream:
            with suppress(EdgekError):
                await self._sender.serve(stream)


@pytest.fixture
async def link(nursery, source, target, tmp_path):
    return Link(nursery, source, target, tmp_path)


async def test_an_image_keeps_its_id_and_gets_exactly_the_names(link, source, target):
    twice = layer(1000)
    id = load(source, layer(MB), twice, layer(0), twice, architecture="riscv64")
    seen = []
    names = ["localhost/a:1", "example.org:5000/b:2", f"example.org/c@sha256:{id}"]
    await link.fetch(f"sha256:{id}", ["good"], names, lambda *pair: seen.append(pair))
    copy = inspect(target, "localhost/a:1")
    assert (copy["Id"], copy["Architecture"]) == (id, "riscv64")
    assert sorted(copy["RepoTags"]) == sorted(names[:2])
    assert copy["RootFS"] == inspect(source, id)["RootFS"]
    assert seen == sorted(seen)
    assert seen[-1][0] == seen[-1][1] > MB
    assert not list(link.files.iterdir())


async def test_only_missing_layers_are_sent_and_the_copy_can_be_passed_on(
    link, nursery, source, target, tmp_path
):
    base = layer(2 * MB)
    load(target, layer(10), base)  # at another height
    id = load(source, base, layer(MB // 4))
    await link.fetch(id, ["good"], [])
    assert MB // 4 < link.bytes < 1.2 * MB // 4
    assert inspect(target, id)["RepoTags"] == []
    source.podman("rmi", id)
    await Link(nursery, target, source, tmp_path).fetch(id, ["good"], ["back:1"])
    assert inspect(source, "docker.io/library/back:1")["Id"] == id


async def test_an_oci_image_is_copied_and_runs(link, source, target):
    file = source.home / "oci.tar"
    file.write_bytes(archives.oci("localhost/oci:1", layer=archives.root_archive() + bytes(512)))
    source.podman("load", "-i", str(file))
    original = inspect(source, "localhost/oci:1")
    await link.fetch(original["Id"], ["good"], ["localhost/oci:1"])
    assert inspect(target, "localhost/oci:1")["ManifestType"] == original["ManifestType"]
    assert (
        target.podman("run", "--rm", "--network=none", "localhost/oci:1", "/bin/echo", "hi")
        == "hi\n"
    )


async def test_an_image_with_a_zstd_layer_is_copied_saved_and_restored(link, source, target):
    file, name = source.home / "zstd.tar", "localhost/zstd:1"
    file.write_bytes(archives.oci(name, layer=layer(1000), zstd=True))
    source.podman("load", "-i", str(file))
    id, saved = inspect(source, name)["Id"], io.BytesIO()
    await link.fetch(id, ["good"], [name])
    target.podman("rmi", name)

    async def send(data):
        saved.write(data)

    await link._sender._runtime.save(id, send)
    saved.seek(0)
    tar = archive.rewrite(saved.read, name, lambda names: None)
    assert await link.receiver._runtime.load(tar, [name]) == [
        (id, inspect(source, id)["Architecture"])
    ]


async def test_images_fetched_together_share_their_base(link, source):
    base = layer(2 * MB)
    ids = [load(source, base, layer(10)) for _ in range(2)]
    async with trio.open_nursery() as nursery:
        for id in (*ids, *ids):
            nursery.start_soon(link.fetch, id, ["good"], [])
    assert 2 * MB < link.bytes < 2.2 * MB


async def test_a_base_that_arrives_while_the_layers_are_listed_is_not_sent_again(link, source):
    base, runtime = layer(MB), link.receiver._runtime
    first, second = (load(source, base, layer(10)) for _ in range(2))

    async def late():
        del runtime.layers
        found = await runtime.layers()
        await link.fetch(first, ["good"], [])
        return found

    runtime.layers = late
    await link.fetch(second, ["good"], [])
    assert MB < link.bytes < 1.2 * MB


async def test_another_node_resumes_within_a_layer(link, source, target):
    id = load(source, layer(3 * MB))
    await link.fetch(id, ["dies", "good"], [])
    assert inspect(target, id)
    assert link.bytes < 3.1 * MB


async def test_a_node_that_fails_in_several_layers_costs_no_other_node_its_turn(
    link, source, target
):
    id = load(source, *(layer(2 * MB) for _ in range(4)))
    await link.fetch(id, ["dies", "good"], [])
    assert inspect(target, id)
    assert link.bytes < 8.2 * MB


async def test_a_later_call_resumes_after_a_stall(link, source, target, monkeypatch):
    id = load(source, layer(3 * MB))
    with monkeypatch.context() as patch:

        def progress(done, _total):
            if done > MB // 2:
                patch.setattr(wire, "SILENCE_S", 0.5)

        with pytest.raises(PeerUnavailable, match="node stalls: it sent nothing for"):
            await link.fetch(id, ["stalls"], [], progress)
    assert inspect(target, id) is None
    link.bytes = 0
    await link.fetch(id, ["good"], [])
    assert inspect(target, id)
    assert link.bytes < 2.6 * MB


async def test_a_part_that_was_compressed_differently_is_fetched_again(link, source, target):
    content = layer(MB)
    id = load(source, content)
    link.files.mkdir()
    (link.files / archives.digest(content)).write_bytes(gzip.compress(content)[: MB // 2])
    await link.fetch(id, ["good"], [])
    assert inspect(target, id)


async def test_corrupted_bytes_are_refused(link, source, target):
    id = load(source, layer(10), layer(2 * MB))
    with pytest.raises(PeerUnavailable, match=r"copy image .*: node corrupts: .* do not match"):
        await link.fetch(id, ["corrupts"], ["localhost/bad:1"])
    assert inspect(target, id) is None
    await link.fetch(id, ["corrupts", "good"], [])
    assert inspect(target, id)


async def test_a_full_disk_is_reported_and_freed(link, source, target, monkeypatch):
    id = load(source, layer(2 * MB))

    def fill(done, _total):
        if done:
            monkeypatch.setattr(spool, "FREE_BYTES_MIN", 1 << 62)

    with pytest.raises(Unavailable, match="No space left on device"):
        await link.fetch(id, ["good"], [], fill)
    assert not list(link.files.iterdir())
    assert inspect(target, id) is None


async def test_each_node_is_named_with_its_reason(link):
    with pytest.raises(PeerUnavailable, match="node x: it does not have the image; node y: it"):
        await link.fetch("0" * 64, ["x", "y"], [])


@pytest.mark.parametrize("request_", [{}, {"image": "../json", "digest": "", "offset": 0}])
async def test_a_malformed_request_is_refused(link, request_):
    async with await link.connect("good") as stream:
        await stream.send_all(joining.frame(request_))
        with pytest.raises(PeerUnavailable, match="malformed"):
            await wire.Channel(stream).message()


async def test_the_digest_of_a_copy_is_no_registrys(link, source):
    id = load(source, layer(10))
    await link.fetch(id, ["a"], ["registry.test/copied:1"], lambda done, total: None)
    await link.runtime.image(id)
    (own,) = link.runtime.digests(id)
    assert own.startswith("@sha256:")
    assert [it.digests for it in await link.runtime.images() if it.id == id] == [(own,)]
    assert digests_in([own, "registry.test/copied@sha256:real"]) == ["sha256:real"]
    assert digests_in([own]) == [own[1:]]
