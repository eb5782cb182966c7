"""What every Runtime must do. Runs against Podman and against the fake, so the fake stays true.

Each check takes the runtime and an image that holds a busybox. Subclass it with a `runtime` and an
`image` fixture.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import random
import tarfile
import uuid
from functools import partial
from typing import Any

import pytest
import trio

from edgek.errors import RuntimeFailed, RuntimeUnavailable
from edgek.host.runtime.interface import TEMPORARY, Blob, Runtime
from edgek.host.runtime.model import Phase
from edgek.host.runtime.podman import payload as words
from tests.support.pods import archives

SLEEPER = ["/bin/sleep", "1000"]
OCI = "application/vnd.oci.image.manifest.v1+json"


def pod_payload(uid: str) -> dict[str, Any]:
    return {
        "name": f"pod-{uid}",
        "infra_name": f"pod-{uid}-infra",
        "netns": {"nsmode": "none"},
        "shared_namespaces": ["net", "ipc", "uts"],
        "labels": {words.UID: uid, words.CLUSTER: "contract"},
    }


def container_payload(
    uid: str, pod: str, image: str, *, command: list[str] | None = None, attempt: int = 0
) -> dict[str, Any]:
    return {
        "name": f"c-{uid}-{attempt}",
        "pod": pod,
        "image": image,
        "entrypoint": command or SLEEPER,
        "labels": {
            words.UID: uid,
            words.CLUSTER: "contract",
            words.CONTAINER: "main",
            words.ATTEMPT: str(attempt),
        },
    }


def digest(data):
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


async def install(runtime, folder, *layers):
    """Install an image of these layers, which are tar files or digests. Return its config."""

    def blob(data):
        (path := folder / digest(data)).write_bytes(data)
        return Blob(path, digest(data), len(data))

    digests = [layer if isinstance(layer, str) else digest(layer) for layer in layers]
    rootfs = {"type": "layers", "diff_ids": digests}
    config = json.dumps({"architecture": "amd64", "os": "linux", "rootfs": rootfs}).encode()
    blobs = [layer if isinstance(layer, str) else blob(gzip.compress(layer, 1)) for layer in layers]
    await runtime.install(OCI, blob(config), blobs)
    return config


async def sent(call, *arguments):
    chunks = []

    async def send(chunk):
        chunks.append(chunk)

    await call(*arguments, send)
    return b"".join(chunks)


class RuntimeContract:
    @pytest.fixture
    def uid(self) -> str:
        return uuid.uuid4().hex

    async def make(self, runtime: Runtime, image: str, uid: str) -> tuple[str, str, str]:
        """(pod, infra, container), created and not started."""
        found = await runtime.image(image)
        assert found is not None
        pod = await runtime.create_pod(pod_payload(uid))
        container = await runtime.create_container(container_payload(uid, pod.id, found.id))
        return pod.id, pod.infra_id, container

    async def test_the_life_of_a_container(self, runtime, image, uid):
        pod, infra, container = await self.make(runtime, image, uid)
        mine = {c.id: c for c in await runtime.list() if c.labels[words.UID] == uid}
        assert {c.id for c in await runtime.list(uid)} == mine.keys()
        assert await runtime.list("of-no-pod") == ()
        assert set(mine) == {infra, container}
        assert {c.phase for c in mine.values()} == {Phase.CREATED}
        assert mine[infra].infra
        assert not mine[container].infra
        assert mine[container].sandbox == mine[infra].sandbox == pod
        assert mine[container].labels[words.CONTAINER] == "main"

        assert await runtime.start(infra) > 0
        pid = await runtime.start(container)
        assert pid > 0
        assert await runtime.start(container) == pid  # again is no error
        mine = {c.id: c for c in await runtime.list() if c.labels[words.UID] == uid}
        assert mine[container].phase is Phase.RUNNING
        assert mine[container].pid == pid

        assert await runtime.layer(container) is not None
        assert await runtime.layer("f" * 64) is None

        exits: list[int | None] = []

        async def wait() -> None:
            exits.append((await runtime.wait_exit(container, pid)).code)

        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(wait)
                await trio.testing.wait_all_tasks_blocked()
                runtime.signal(container, pid, 9)
        assert exits == [137]

        await runtime.remove_container(container)
        await runtime.remove_container(container)  # gone is fine
        mine = {c.id: c for c in await runtime.list() if c.labels[words.UID] == uid}
        assert set(mine) == {infra}
        await runtime.remove_pod(pod)
        await runtime.remove_pod(pod)
        assert [c for c in await runtime.list() if c.labels[words.UID] == uid] == []

    async def test_an_exited_container_starts_again_with_its_own_exit(self, runtime, image, uid):
        pod, infra, container = await self.make(runtime, image, uid)
        await runtime.start(infra)
        pids, layers = set(), set()
        for _ in range(3):
            pids.add(pid := await runtime.start(container))
            layers.add(await runtime.layer(container))
            (listed,) = (c for c in await runtime.list(uid) if c.id == container)
            assert (listed.phase, listed.pid) == (Phase.RUNNING, pid)
            with trio.move_on_after(0.3):
                await runtime.wait_exit(container, pid)
                pytest.fail("the exit of the earlier run was taken for this one's")
            with trio.fail_after(30):
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(runtime.wait_exit, container, pid)
                    await trio.testing.wait_all_tasks_blocked()
                    runtime.signal(container, pid, 9)
        assert (len(pids), len(layers)) == (3, 1)
        await runtime.remove_pod(pod)

    async def test_removing_a_pod_ends_its_containers(self, runtime, image, uid):
        pod, infra, container = await self.make(runtime, image, uid)
        await runtime.start(infra)
        pid = await runtime.start(container)
        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(runtime.wait_exit, container, pid)
                await trio.testing.wait_all_tasks_blocked()
                await runtime.remove_pod(pod)

    async def test_a_name_is_used_once(self, runtime, image, uid):
        pod, _, _ = await self.make(runtime, image, uid)
        found = await runtime.image(image)
        with pytest.raises(RuntimeFailed, match="in use"):
            await runtime.create_container(container_payload(uid, pod, found.id))
        with pytest.raises(RuntimeFailed, match="in use"):
            await runtime.create_pod(pod_payload(uid))
        await runtime.remove_pod(pod)

    async def test_refusals_carry_the_runtimes_words(self, runtime, image, uid):
        pod, _, _ = await self.make(runtime, image, uid)
        other = container_payload(uid, pod, "localhost/none:1", attempt=1)
        with pytest.raises(RuntimeFailed, match="image not known"):
            await runtime.create_container(other)
        with pytest.raises(RuntimeFailed, match="no such container"):
            await runtime.start("f" * 64)
        await runtime.remove_pod(pod)

    async def test_images(self, runtime, image):
        assert (await runtime.image(image)).id
        assert await runtime.image("localhost/none:1") is None
        with pytest.raises(RuntimeFailed, match="pull image localhost/none:1"):
            await runtime.pull("localhost/none:1")

    async def test_an_installed_image_comes_out_as_it_went_in(self, runtime, uid, tmp_path):
        base, top = (archives.tar({uid: random.Random(n).randbytes(1 << 20)}) for n in range(2))
        assert digest(base) not in await runtime.layers()
        await install(runtime, tmp_path, base)
        config = await install(runtime, tmp_path, digest(base), top)
        id = archives.digest(config)
        image = await runtime.contents(id)
        assert (image.id, image.manifest_type) == (id, OCI)
        assert image.layers == (digest(base), digest(top))
        assert image.size > 0
        assert set(image.layers) <= await runtime.layers()

        (temporary,) = image.names
        assert temporary.endswith(TEMPORARY)
        await runtime.tag(id, f"localhost/{uid}:1")
        await runtime.untag(temporary)
        assert (await runtime.contents(id)).names == (f"localhost/{uid}:1",)

        assert await sent(runtime.export_blob, image, digest(config)) == config
        for layer in (base, top):
            assert gzip.decompress(await sent(runtime.export_blob, image, digest(layer))) == layer
        with tarfile.open(fileobj=io.BytesIO(await sent(runtime.save, id))) as tar:
            assert tar.extractfile(f"{id}.json").read() == config
            assert tar.extractfile(f"{archives.digest(top)}.tar").read() == top

        await runtime.remove_image(f"localhost/{uid}:1")
        assert await runtime.contents(id) is None
        assert digest(top) not in await runtime.layers()
        with pytest.raises(RuntimeFailed, match=r"export image: .*image not known"):
            await sent(runtime.save, id)
        with pytest.raises(RuntimeFailed, match="export image"):
            await sent(runtime.export_blob, image, digest(top))
        with pytest.raises(RuntimeFailed, match="store image"):
            await install(runtime, tmp_path, digest(top))
        assert runtime.health.ok

    async def test_a_receiver_that_stalls_or_fails_does_no_harm(self, runtime, uid, tmp_path):
        layer = archives.tar({uid: random.Random(0).randbytes(4 << 20)})
        image = await runtime.contents(archives.digest(await install(runtime, tmp_path, layer)))

        async def stall(stalled, _chunk):
            stalled.set()
            await trio.sleep_forever()

        async def fail(_chunk):
            raise RuntimeUnavailable("the receiver has left")

        for call in (
            partial(runtime.save, image.id),
            partial(runtime.export_blob, image, digest(layer)),
        ):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(call, partial(stall, stalled := trio.Event()))
                await stalled.wait()
                assert (await runtime.info()).version
                nursery.cancel_scope.cancel()
            with pytest.raises(RuntimeUnavailable, match=r"^the receiver has left$"):
                await call(fail)
            assert runtime.health.ok

    async def test_a_signal_to_nobody_is_fine(self, runtime, image, uid):
        pod, infra, _ = await self.make(runtime, image, uid)
        pid = await runtime.start(infra)
        runtime.signal(infra, pid, 9)
        with trio.fail_after(30):
            await runtime.wait_exit(infra, pid)
        runtime.signal(infra, pid, 9)
        await runtime.remove_pod(pod)

    async def test_info(self, runtime):
        info = await runtime.info()
        assert info.version
        assert runtime.health.ok
