"""An in-memory implementation of the `Runtime` protocol, for tests and simulation.

It runs nothing. A test ends a container with `finish`, makes the runtime unreachable with
`unavailable`, makes single calls fail with `refuse`, and inspects `calls`. A container whose
command is ["/bin/ignore-term"] exits only on SIGKILL. The contract tests for Podman also run
against this.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import itertools
import json
import tarfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any

import trio
from attrs import evolve

from edgek.errors import RuntimeFailed, RuntimeUnavailable
from edgek.host.runtime import image_names
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.interface import (
    CHUNK_BYTES,
    TEMPORARY,
    Blob,
    Contents,
    Created,
    Exit,
    Info,
    Listed,
    PodNamespace,
    RuntimeHealth,
    Send,
)
from edgek.host.runtime.model import Image, Phase, StoredImage
from edgek.host.runtime.podman import oom
from edgek.host.runtime.podman import payload as payloads

KILL, TERM = 9, 15


class FakeRuntime:
    def __init__(self, images: Mapping[str, Image] | None = None) -> None:
        self.local: dict[str, Image] = dict(images or {})  # by name
        self.nameless: dict[str, Image] = {}  # by id; images that lost a name to `tag`
        self.remote: dict[str, Image] = {}  # what a pull would find
        self.repo_digests: dict[str, tuple[str, ...]] = {}  # by image id
        self.locked: dict[str, Credentials] = {}  # the credentials that an image requires
        self.stalls: dict[str, trio.Event] = {}  # an image's pull blocks until its event is set
        self.containers: dict[str, Listed] = {}
        self.payloads: dict[str, Mapping[str, Any]] = {}  # container id -> its payload
        self.calls: list[str] = []  # "create_pod edgek_...", in order
        self.signals: list[tuple[float, str, int]] = []  # (moment, container id, number)
        self.refuse: dict[str, str] = {}  # call name -> error message
        self.controllers: frozenset[str] = frozenset({"cpu", "memory"})
        self.users: dict[str, int] = {}  # the /etc/passwd of every container
        self.leftovers: set[str] = set()  # names in use by objects that no listing shows
        self.makes_light = False  # whether a pod that may be light is
        self._light: set[str] = set()  # the ids of such pods
        self._ending: set[str] = set()  # those that end with their last container
        self._blobs: dict[str, bytes] = {}  # of installed images, by uncompressed digest
        self._installed: dict[str, Contents] = {}
        self._health = RuntimeHealth(True, 0.0)
        self._health_changed = trio.Event()
        self._ends: dict[str, trio.Event] = {}
        self._exits: dict[str, Exit] = {}
        self._ids = (f"{n:064x}" for n in itertools.count(1))
        self._pids = itertools.count(4_000_000)  # beyond pid_max: never a real process

    # --- for tests ---------------------------------------------------------------------------

    def unavailable(self, message: str = "hung") -> None:
        self._set_health(RuntimeHealth(False, self._now(), message))

    def recover(self) -> None:
        self._set_health(RuntimeHealth(True, self._now()))

    def boot(self) -> None:
        """Simulate a power cut. As in Podman 4.3, running containers become "created" again."""
        for c in self.containers.values():
            if c.phase is Phase.RUNNING:
                started = max(c.started_at, 1.0)  # a virtual clock begins at 0, which means never
                self.containers[c.id] = evolve(c, phase=Phase.CREATED, pid=0, started_at=started)

    def finish(self, id: str, code: int | None = 0, *, oom: bool = False) -> None:
        """Make a running container exit. It is a test error if the container is not running."""
        c = self.containers[id]
        assert c.phase is Phase.RUNNING, (
            f"{c.labels.get(payloads.CONTAINER)} does not run: {c.phase}"
        )
        self._exit(c, code, oom=oom)

    def find(self, container: str) -> Listed:
        """The newest attempt of a container of that name."""
        mine = [
            c for c in self.containers.values() if c.labels.get(payloads.CONTAINER) == container
        ]
        return max(mine, key=lambda c: int(c.labels[payloads.ATTEMPT]))

    # --- Runtime -----------------------------------------------------------------------------

    async def info(self) -> Info:
        await self._called("info", "")
        return Info(version="fake", controllers=self.controllers)

    async def list(self, uid: str = "") -> tuple[Listed, ...]:
        await self._called("list", "")
        ours = (c for c in self.containers.values() if payloads.UID in c.labels)
        return tuple(c for c in ours if uid in ("", c.labels[payloads.UID]))

    async def create_pod(self, payload: Mapping[str, Any], *, light: bool = False) -> Created:
        await self._called("create_pod", str(payload["name"]))
        self._check_name(str(payload["name"]))
        self._check_name(str(payload["infra_name"]))
        pod, infra = next(self._ids), next(self._ids)
        if light and self.makes_light:
            self._light.add(infra := pod)
        self._add(infra, pod, payload, {"name": payload["infra_name"]}, infra=True)
        return Created(pod, infra)

    async def create_container(self, payload: Mapping[str, Any]) -> str:
        await self._called("create_container", str(payload["name"]))
        self._check_name(str(payload["name"]))
        if payload["pod"] not in {c.sandbox for c in self.containers.values()}:
            raise RuntimeFailed(f"create container {payload['name']}: no such pod")
        if payload["image"] not in self._by_id():
            raise RuntimeFailed(f"create container {payload['name']}: image not known")
        id = next(self._ids)
        self._add(id, str(payload["pod"]), payload, payload, infra=False)
        return id

    async def init(self, id: str) -> int:
        await self._called("init", id)
        return self._get("start container", id).pid

    async def start(self, id: str) -> int:
        await self._called("start", id)
        c = self._get("start container", id)
        if c.phase is Phase.RUNNING:
            return c.pid
        self._ends.pop(id, None)
        pid = 0 if id in self._light else next(self._pids)
        started = evolve(c, phase=Phase.RUNNING, pid=pid, started_at=self._now())
        self.containers[id] = started
        return started.pid

    def network_of(self, infra_id: str, pid: int) -> PodNamespace:
        return PodNamespace(pid)

    def cgroup_of(self, id: str, pid: int) -> Path | None:
        return oom.cgroup_of(pid, id)

    def end_with_containers(self, id: str, pid: int) -> int:
        if id not in self._light:
            return pid
        if pid := self._running_pid(id):
            self._ending.add(id)
        return pid

    def _running_pid(self, pod: str) -> int:
        return next((c.pid for c in self.containers.values() if c.sandbox == pod and c.pid), 0)

    async def stop_pod(self, infra_id: str, pid: int) -> None:
        if infra_id in self._light:
            self._exit(self.containers[infra_id], 137)
        elif pid:
            self.signal(infra_id, pid, KILL)
        await trio.lowlevel.checkpoint()

    async def record_exits(self) -> None:
        await trio.lowlevel.checkpoint()

    async def remove_pod(self, id: str) -> None:
        await self._called("remove_pod", id)
        self.leftovers.discard(id)
        for c in tuple(self.containers.values()):
            if c.sandbox == id:
                self._remove(c.id)

    async def remove_container(self, id: str) -> None:
        await self._called("remove_container", id)
        self.leftovers.discard(id)
        if id in self.containers:
            self._remove(id)

    async def layer(self, id: str) -> Path | None:
        await self._called("layer", id)
        return Path("/layers", id) if id in self.containers else None

    async def mount(self, id: str) -> Path:
        await self._called("mount", id)
        return Path("/roots", id)

    async def unmount(self, id: str) -> None:
        await self._called("unmount", id)

    async def uid_of(self, id: str, user: str) -> int | None:
        await self._called("uid_of", id)
        return self.users.get(user)

    async def image(self, reference: str) -> Image | None:
        await self._called("image", reference)
        name = image_names.full(reference)
        found = next((i for n, i in self.local.items() if image_names.full(n) == name), None)
        return found or self._by_id().get(reference)

    def _by_id(self) -> dict[str, Image]:
        return self.nameless | {image.id: image for image in self.local.values()}

    async def tag(self, id: str, name: str) -> None:
        if (image := self._by_id().get(id)) is None:
            raise RuntimeFailed(f"name image {name}: image not known")
        await self.untag(name)
        self.local[name] = image

    async def untag(self, name: str) -> None:
        if image := self.local.pop(name, None):
            self.nameless[image.id] = image

    def digests(self, image_id: str) -> tuple[str, ...]:
        return self.repo_digests.get(image_id, ())

    async def pull(
        self,
        reference: str,
        progress: Callable[[bool], None] = lambda more: None,
        credentials: Credentials | None = None,
    ) -> Image:
        await self._called("pull", reference)
        if reference in self.stalls:
            progress(True)
            await self.stalls[reference].wait()
        if reference not in self.remote or self.locked.get(reference, credentials) != credentials:
            raise RuntimeFailed(f"pull image {reference}: no such image in the registry")
        self.local[reference] = self.remote[reference]
        return self.local[reference]

    async def images(self) -> tuple[StoredImage, ...]:
        await self._called("images", "")
        names: dict[str, list[str]] = {id: [] for id in self.nameless}
        for name, image in self.local.items():
            names.setdefault(image.id, []).append(name)
        sizes = {image.id: image.size for image in self._by_id().values()}
        return tuple(StoredImage(id=i, names=tuple(n), size=sizes[i]) for i, n in names.items())

    async def load(self, tar: Iterable[bytes], names: Sequence[str]) -> Sequence[tuple[str, str]]:
        data = await trio.to_thread.run_sync(b"".join, tar, abandon_on_cancel=True)
        await self._called("load", " ".join(names))
        image = Image(hashlib.sha256(data).hexdigest(), size=len(data))
        self.local.update(dict.fromkeys(names, image))
        return [(image.id, "")] * len(names)

    async def save(self, id: str, send: Send) -> None:
        """The archive holds only the config and the layers."""
        if (image := await self.contents(id)) is None:
            raise RuntimeFailed("export image: image not known")
        files = {f"{d[7:]}.tar": gzip.decompress(self._blobs[d]) for d in image.layers}
        with tarfile.open(fileobj=(archive := io.BytesIO()), mode="w") as tar:
            for name, data in {f"{id}.json": self._blobs.get(f"sha256:{id}", b""), **files}.items():
                member = tarfile.TarInfo(name)
                member.size = len(data)
                tar.addfile(member, io.BytesIO(data))
        await send(archive.getvalue())

    async def contents(self, id: str) -> Contents | None:
        await self._called("contents", id)
        names = tuple(name for name, image in self.local.items() if image.id == id)
        found = self._installed.get(id, Contents(id, (), 0, "", ()))
        return evolve(found, names=names) if id in self._by_id() else None

    async def layers(self) -> set[str]:
        await self._called("layers", "")
        return {d for id, c in self._installed.items() if id in self._by_id() for d in c.layers}

    async def export_blob(self, image: Contents, digest: str, send: Send) -> None:
        await self._called("export_blob", digest)
        if image.id not in self._by_id():
            raise RuntimeFailed("export image: image not known")
        for at in range(0, len(self._blobs[digest]), CHUNK_BYTES):
            await send(self._blobs[digest][at : at + CHUNK_BYTES])

    async def install(self, manifest_type: str, config: Blob, layers: Sequence[Blob | str]) -> None:
        await self._called("install", config.digest)
        if {layer for layer in layers if isinstance(layer, str)} - await self.layers():
            raise RuntimeFailed("store image: a layer is missing")
        id, digests = config.digest[7:], json.loads(config.path.read_bytes())["rootfs"]["diff_ids"]
        pairs = zip((config.digest, *digests), (config, *layers), strict=True)
        self._blobs |= {d: blob.path.read_bytes() for d, blob in pairs if isinstance(blob, Blob)}
        self._installed[id] = Contents(id, (), config.size, manifest_type, tuple(digests))
        self.local[f"localhost/{id}{TEMPORARY}"] = Image(id, size=config.size)

    async def remove_image(self, name: str) -> None:
        await self._called("remove_image", name)
        image = self.local.get(name)
        self.nameless.pop(image.id if image else name, None)
        if image is None:
            return
        last = [i.id for i in self.local.values()].count(image.id) == 1
        if last and image.id in {c.image_id for c in self.containers.values()}:
            raise RuntimeFailed(f"remove image {name}: image used by a container: image is in use")
        del self.local[name]

    async def wait_exit(self, id: str, pid: int) -> Exit:
        if id not in self.containers and id not in self._exits:
            return Exit(None, self._now())
        await self._end(id).wait()
        return self._exits[id]

    def signal(self, id: str, pid: int, number: int) -> None:
        self.signals.append((self._now(), id, number))
        command = self.payloads[id].get("entrypoint") or []
        if number == KILL or (number == TERM and list(command) != ["/bin/ignore-term"]):
            self._exit(self.containers[id], 128 + number)

    @property
    def health(self) -> RuntimeHealth:
        return self._health

    async def wait_health(self, seen: RuntimeHealth) -> RuntimeHealth:
        while self._health == seen:
            await self._health_changed.wait()
        return self._health

    # --- helpers -----------------------------------------------------------------------------

    async def _called(self, name: str, what: str) -> None:
        self.calls.append(f"{name} {what}".strip())
        await trio.lowlevel.checkpoint()
        if not self._health.ok:
            raise RuntimeUnavailable(f"{name}: {self._health.message}")
        if name in self.refuse:
            raise RuntimeFailed(f"{name}: {self.refuse[name]}")

    def _check_name(self, name: str) -> None:
        every = (self.payloads[id].get("_name") for id in self.containers)
        if name in self.leftovers or name in every:
            raise RuntimeFailed(f"create {name}: that name is already in use")

    def _add(
        self, id: str, pod: str, payload: Mapping[str, Any], own: Mapping[str, Any], *, infra: bool
    ) -> None:
        self.payloads[id] = {**payload, "_name": own["name"]}
        self.containers[id] = Listed(
            id=id,
            sandbox=pod,
            labels=payload.get("labels", {}),
            infra=infra,
            phase=Phase.CREATED,
            image="" if infra else str(payload["image"]),
            image_id="" if infra else str(payload["image"]),
        )

    def _exit(self, c: Listed, code: int | None, *, oom: bool = False) -> None:
        if c.phase is not Phase.RUNNING:
            return
        at = self._now()
        self.containers[c.id] = evolve(
            c, phase=Phase.EXITED, pid=0, finished_at=at, exit_code=137 if code is None else code
        )
        self._exits[c.id] = Exit(code, at, oom)
        self._end(c.id).set()
        if c.sandbox in self._ending and not self._running_pid(c.sandbox):
            self._ending.remove(c.sandbox)
            self._exit(self.containers[c.sandbox], 137)

    def _remove(self, id: str) -> None:
        self._exit(self.containers[id], 137)
        del self.containers[id]

    def _get(self, verb: str, id: str) -> Listed:
        if id not in self.containers:
            raise RuntimeFailed(f"{verb} {id[:12]}: no such container")
        return self.containers[id]

    def _end(self, id: str) -> trio.Event:
        return self._ends.setdefault(id, trio.Event())

    def _set_health(self, health: RuntimeHealth) -> None:
        self._health = health
        self._health_changed.set()
        self._health_changed = trio.Event()

    @staticmethod
    def _now() -> float:
        return trio.current_time()
