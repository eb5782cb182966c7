"""Implements the `Runtime` protocol with podman-py.

Each call runs in a worker thread and uses podman-py's HTTP session, because its container methods
would inspect after every creation. Only importing and removing an image use its object layer, which
loads `rich` and takes 3 MB. podman-py is imported in the first call's thread, which saves 110 ms at
startup. Pulls alone use `pullstream.py`.

When a call is slow, the client pings the service, and cancels the call if the ping gets no
response. Any call without a response opens the circuit breaker. `run` then pings at growing
intervals and reports recovery through `health`.

`start` reads the pid from Podman's pid file (1 ms; an inspect takes 3 ms), and exits come from
`exits.py`, so a running pod needs no calls to Podman.
"""

from __future__ import annotations

import json
import logging
import math
import os
import signal
import socket
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import quote

import trio

from edgek.config import Config
from edgek.errors import RuntimeFailed, RuntimeUnavailable, first_of
from edgek.host.facts.usage import read_number
from edgek.host.runtime import image_names, oci_runtimes
from edgek.host.runtime.breaker import Breaker
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.exec.oci import container_id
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
from edgek.host.runtime.podman import oom, registry_config, responses, unrecorded
from edgek.host.runtime.podman import payload as payloads
from edgek.host.runtime.podman.exits import Exits, wait_process
from edgek.host.runtime.podman.responses import MESSAGE_CHARS_MAX
from edgek.host.runtime.podman.seccomp_cache import SeccompCache
from edgek.util import atomic
from edgek.util.classes import evolve

if TYPE_CHECKING:
    from edgek.host.runtime.podman.loopback import Registry

log = logging.getLogger(__name__)
T = TypeVar("T")

API_VERSION = "4.0.0"  # the oldest version with the fields we use; newer services accept it
SLOW_CALL_S = 5.0  # then the service is pinged; a start on a slow SD card takes 2 s
# Calls that change something get this multiple of the timeout, because a creation may first have to
# write Podman's pause image to a slow SD card.
CHANGE_TIMEOUT_FACTOR = 10
LOAD_TIMEOUT_S = 86_400.0  # an upload may be very slow; pings detect a hung Podman
INSTALL_TIMEOUT_S = 3600.0  # for gigabytes on an SD card
LOCKED_TIMEOUT_S = 120.0  # Podman's storage is locked while it unpacks a layer
PING_TIMEOUT_S = 15.0  # A running service responds in 2 ms, but a busy card starts one in seconds.
ANSWER_BYTES_MAX = 32 << 20  # a listing takes 1 kB for each container
STOP_S = 30  # Kubernetes' default grace period
_GONE = 404


class Client:
    """Use as a context manager; `run` must be running."""

    def __init__(self, config: Config) -> None:
        self._path = config.podman_socket
        self._url = f"http+unix://{quote(str(config.podman_socket), safe='')}"
        self._timeout_s = config.podman_timeout_s
        self._change_timeout_s = config.podman_timeout_s * CHANGE_TIMEOUT_FACTOR
        self._turns = trio.CapacityLimiter(config.podman_calls_max)
        # This one also counts the threads of cancelled calls.
        self._limiter = trio.CapacityLimiter(config.podman_calls_max)
        # Creations leave half of the turns free, so that a start does not wait behind them all.
        self._creations = trio.CapacityLimiter(max(1, config.podman_calls_max // 2))
        self._pings = trio.CapacityLimiter(1)
        self._loads = trio.CapacityLimiter(1)  # separate, so that imports do not delay pods
        self._transfers = trio.CapacityLimiter(math.inf)  # also separate; the callers limit them
        self._breaker = Breaker()
        self._health = RuntimeHealth(True, time.time())
        self._health_changed = trio.Event()
        self._opened = trio.Event()
        # calls in progress and their start times
        self._in_progress: dict[trio.CancelScope, float] = {}
        self._calling = trio.Event()
        self._exits = Exits()
        self._runtime_dir = config.podman_socket.parent.parent
        self._filters = SeccompCache(self._runtime_dir / "crun")
        self._pause: trio.Event | None = None  # is set when containers may be created again
        self._sessions: list[Any] = []  # idle ones; taken and given back by worker threads
        self._info: Info | None = None
        self._paths: responses.StoragePaths | None = None
        self._has_made_pod = False
        self._unrecorded: set[str] = set()  # started containers that Podman calls initialized
        self._digests: dict[str, tuple[str, ...]] = {}  # by image id

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *exc: object) -> None:
        self._exits.__exit__(*exc)
        while self._sessions:
            self._sessions.pop().close()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Watch for exits, and ping Podman while the breaker is open, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._exits.run)
            nursery.start_soon(self._cancel_hung_calls)
            task_status.started()
            while True:
                await self._opened.wait()
                await trio.sleep_until(self._breaker.retry_at)
                if await self._ping():
                    self._breaker.succeeded()
                    self._opened = trio.Event()
                    self._set_health(True, "")
                else:
                    self._breaker.trial_failed(trio.current_time())

    # --- Runtime: see interface.py -----------------------------------------------------------

    async def info(self) -> Info:
        self._info, self._paths = await self._call(
            "get Podman info", lambda api: responses.info(api.get("/info"))
        )
        return self._info

    async def known_info(self) -> Info:
        return self._info or await self.info()

    async def list(self, uid: str = "") -> tuple[Listed, ...]:
        filters = json.dumps({"label": [f"{payloads.UID}={uid}" if uid else payloads.UID]})
        path = f"/containers/json?all=true&filters={quote(filters)}"
        listed = await self._call(
            "list containers", lambda api: tuple(responses.listed(c) for c in api.get(path))
        )
        paths = await self.storage_paths()
        listed = tuple(self._as_it_is(c, paths) for c in listed)
        for c in listed:
            if c.phase is Phase.RUNNING:
                self._exits.learn_directory(paths.run(c.id, "conmon.pid"))
        for id in {c.image_id for c in listed if not c.infra} - {"", *self._digests}:
            with suppress(RuntimeFailed):
                await self.image(id)  # for `digests`
        return listed

    def _as_it_is(self, c: Listed, paths: responses.StoragePaths) -> Listed:
        """A container that has run unrecorded counts as running until `wait_exit` has its exit."""
        if c.phase is not Phase.CREATED or not unrecorded.was_started(c.id, self._runtime_dir):
            return c
        self._unrecorded.add(c.id)
        pid = unrecorded.first_pid(c.id, paths)
        return evolve(c, phase=Phase.RUNNING, pid=pid, started_at=time.time())

    async def create_pod(self, payload: Mapping[str, Any], *, light: bool = False) -> Created:
        def create(api: _Api) -> Created:
            pod = str(api.post("/pods/create", payload)["Id"])
            return Created(pod, str(api.get(f"/pods/{pod}/json")["InfraContainerID"]))

        verb, is_first = f"create pod {payload.get('name')}", not self._has_made_pod
        async with self._creations:
            made = await self._change(verb, create)
        if is_first:  # Podman may have built the image of all infra containers for it.
            await self._sync(verb)
            self._has_made_pod = True
        return made

    async def create_container(self, payload: Mapping[str, Any]) -> str:
        async with self._creations:
            if self._pause is not None:
                await self._pause.wait()
            body = self._filters.with_filter(payload)
            id = await self._change(
                f"create container {payload.get('name')}",
                lambda api: str(api.post("/containers/create", body)["Id"]),
            )
        self._filters.created(id, body)
        return id

    async def init(self, id: str) -> int:
        paths, path = await self.storage_paths(), f"/containers/{id}/init"
        await self._starting(id, lambda api: api.post(path, ok=(304,)))
        return _read_pid(paths.run(id, "pidfile"))

    async def start(self, id: str) -> int:
        paths = await self.storage_paths()
        with suppress(OSError):  # A short run's conmon is gone before it can be asked.
            self._exits.add_directory(self._runtime_dir / "libpod/tmp/exits")
        self._exits.expect_next(id)

        def start(api: _Api) -> int:
            try:
                api.post(f"/containers/{id}/start", ok=(304,))
            except RuntimeFailed:
                states = responses.states(api.get(_states_path([id])))
                has_run = unrecorded.was_started(id, self._runtime_dir)
                if not has_run or states.get(id) != "initialized":
                    raise
                self._unrecorded.add(id)
            return _read_pid(paths.run(id, "pidfile"))

        try:
            pid = await self._starting(id, start)
        except BaseException:
            self._exits.forget(id)
            raise
        self._exits.learn_directory(paths.run(id, "conmon.pid"))
        self._filters.started(id)
        return pid

    async def _starting(self, id: str, call: Callable[[_Api], T]) -> T:
        """Podman's service looks for runc only once. If its package has been removed since, try
        again with a new service, which finds the spare copy."""
        verb = f"start container {id[:12]}"
        try:
            return await self._change(verb, call)
        except RuntimeFailed as error:
            if not (responses.may_lack_runc(error.message) and oci_runtimes.has_only_spare_runc()):
                raise
        with suppress(OSError), trio.move_on_after(SLOW_CALL_S):
            if pid := await trio.to_thread.run_sync(registry_config.end_service, self._path):
                await wait_process(pid)
        return await self._change(verb, call)

    def network_of(self, infra_id: str, pid: int) -> PodNamespace:
        return PodNamespace(pid)

    def cgroup_of(self, id: str, pid: int) -> Path | None:
        return oom.cgroup_of(pid, id)

    def end_with_containers(self, id: str, pid: int) -> int:
        return pid

    async def stop_pod(self, infra_id: str, pid: int) -> None:
        if pid:
            self.signal(infra_id, pid, signal.SIGKILL)
            await wait_process(pid)

    async def remove_pod(self, id: str) -> None:
        await self._change(
            f"remove pod {id[:12]}",
            lambda api: api.delete(f"/pods/{id}?force=true&timeout=0", ok=(_GONE,)),
        )

    async def remove_container(self, id: str, *, with_dependents: bool = False) -> None:
        path = f"/containers/{id}?force=true&timeout=0&volumes=true"
        if with_dependents:  # A debug container depends on the one whose processes it sees.
            path += "&depend=true"
        pid = unrecorded.first_pid(id, self._paths) if self._paths else 0
        await self._change(f"remove container {id[:12]}", lambda api: api.delete(path, ok=(_GONE,)))
        if pid and container_id(pid) == id:
            self.signal(id, pid, signal.SIGKILL)

    async def layer(self, id: str) -> Path | None:
        path = f"/containers/{id}/json"
        return await self._call(
            f"inspect {id[:12]}", lambda api: responses.layer(api.get(path, ok=(_GONE,)))
        )

    async def mount(self, id: str) -> Path:
        path = f"/containers/{id}/mount"
        return Path(await self._change(f"mount {id[:12]}", lambda api: api.post_text(path)))

    async def unmount(self, id: str) -> None:
        await self._change(f"unmount {id[:12]}", lambda api: api.post(f"/containers/{id}/unmount"))

    async def uid_of(self, id: str, user: str) -> int | None:
        path = f"/containers/{id}/archive?path=/etc/passwd"
        return await self._call(
            f"read the users of {id[:12]}", lambda api: responses.uid(api.download(path), user)
        )

    async def image(self, reference: str) -> Image | None:
        def find(api: _Api) -> tuple[Image | None, tuple[str, ...]]:
            def get(name: str) -> Any:
                return api.get(f"/images/{quote(name, safe='')}/json", ok=(_GONE,))

            # Given a short name, Podman would take the image of any registry that ends in it.
            digits = image_names.as_id(reference)
            found = get(digits) if digits else None
            if found is None or not found["Id"].startswith(digits):
                found = get(image_names.full(reference))
            return responses.image(found), _digests(found or {})

        image, digests = await self._call(f"find image {reference}", find)
        if image is not None:
            self._digests[image.id] = digests
        return image

    def digests(self, image_id: str) -> tuple[str, ...]:
        return self._digests.get(image_id, ())

    async def pull(
        self,
        reference: str,
        progress: Callable[[bool], None] = lambda more: None,
        credentials: Credentials | None = None,
    ) -> Image:
        from edgek.host.runtime.podman import pullstream

        verb = f"pull image {reference}"
        with self._guarded(verb, math.inf):
            await pullstream.pull(self._path, reference, progress, credentials)
        progress(False)
        await self._sync(verb)
        image = await self.image(reference)
        if image is None:
            raise RuntimeFailed(f"{verb}: Podman reported success, but the image is missing")
        return image

    async def images(self) -> tuple[StoredImage, ...]:
        def list_(api: _Api) -> tuple[StoredImage, ...]:
            return tuple(responses.stored(image) for image in api.get("/images/json") or ())

        before = set(self._digests)
        try:
            stored = await self._call("list images", list_)
        except RuntimeFailed as error:  # One broken image makes Podman refuse the whole list.
            stored = await self._recorded_images(error)
        for id in before - {image.id for image in stored}:
            self._digests.pop(id, None)
        return stored

    async def _recorded_images(self, refusal: RuntimeFailed) -> tuple[StoredImage, ...]:
        from edgek.host.runtime.podman.store import listing

        log.warning("podman.images_read_from_files error=%s", refusal)
        paths = await self.storage_paths()
        try:
            return await trio.to_thread.run_sync(listing.images, paths.graph_root, paths.driver)
        except OSError, ValueError:
            raise refusal from None

    async def load(self, tar: Iterable[bytes], names: Sequence[str]) -> Sequence[tuple[str, str]]:
        def load(api: _Api) -> Sequence[tuple[str, str]]:
            def inspect(name: str) -> Any:
                return api.get(f"/images/{quote(name, safe='')}/json")

            loaded = [inspect(name) for name in api.upload("/images/load", tar)["Names"]]
            stored = {tag for image in loaded for tag in image.get("RepoTags") or ()}
            for name in set(names) - stored:  # Podman takes one name from an OCI archive
                api.post(f"/images/{loaded[0]['Id']}/tag?{_tag_query(name)}")
            return [(i["Id"], i.get("Architecture", "")) for i in map(inspect, names)]

        verb = "import image"
        loaded = await self._call(verb, load, timeout_s=LOAD_TIMEOUT_S, limiter=self._loads)
        await self._sync(verb)
        return loaded

    async def save(self, id: str, send: Send) -> None:
        try:
            await self._save(f"/images/{id}/get?format=docker-archive", send)
        except RuntimeFailed as error:
            # Docker's manifest cannot describe a zstd layer. Podman says so before the first byte.
            if "creating an updated image manifest" not in error.message:
                raise
            await self._save(f"/images/{id}/get?format=oci-archive", send)

    async def _save(self, path: str, send: Send) -> None:
        into, chunks = trio.open_memory_channel[bytes](0)

        def take(chunk: bytes) -> None:
            trio.from_thread.run(into.send, chunk)

        async def read() -> None:
            with into:
                await self._transfer("export image", lambda api: api.stream(path, take), math.inf)

        try:
            async with chunks, trio.open_nursery() as nursery:
                nursery.start_soon(read)
                async for chunk in chunks:
                    await send(chunk)
        except BaseExceptionGroup as group:
            raise first_of(group) from None

    async def contents(self, id: str) -> Contents | None:
        return await self._inspect(f"/images/{id}/json", responses.contents)

    async def layers(self) -> set[str]:
        ids = await self._inspect("/images/json", lambda found: [i["Id"] for i in found or ()])
        return {layer for id in ids if (image := await self.contents(id)) for layer in image.layers}

    async def export_blob(self, image: Contents, digest: str, send: Send) -> None:
        from edgek.host.runtime.podman import blobs

        path = (
            f"/images/{image.id}/push?quiet=false&compressionFormat=gzip"
            "&forceCompressionFormat=false&removeSignatures=true&destination="
        )
        await blobs.export(partial(self._copy, "export image", path, math.inf), image, digest, send)

    async def install(self, manifest_type: str, config: Blob, layers: Sequence[Blob | str]) -> None:
        from edgek.host.runtime.podman import blobs

        pull = partial(
            self._copy, "store image", "/images/pull?quiet=true&reference=", INSTALL_TIMEOUT_S
        )
        await blobs.install(pull, manifest_type, config, layers)
        await self._sync("store image")

    async def tag(self, id: str, name: str) -> None:
        path = f"/images/{id}/tag?{_tag_query(name)}"
        await self._change(f"name image {name}", lambda api: api.post(path))
        await self._sync(f"name image {name}")

    async def untag(self, name: str) -> None:
        path = f"/images/{quote(name, safe='')}/untag?{_tag_query(name)}"
        await self._change(f"remove image name {name}", lambda api: api.post(path, ok=(_GONE,)))

    async def remove_image(self, name: str) -> None:
        path = f"/images/{quote(name, safe='')}"
        await self._change(f"remove image {name}", lambda api: api.delete(path, ok=(_GONE,)))

    async def wait_exit(self, id: str, pid: int) -> Exit:
        exit = await self._exits.wait(id, pid)
        if id in self._unrecorded:
            self._unrecorded.remove(id)
            with suppress(RuntimeFailed, RuntimeUnavailable):  # Its next start then finds it so.
                await self.stop(id)  # Only this makes Podman record the exit, and clean up.
        if exit.code is None:
            exit = await self._ask_exit(id, exit)
        is_oom = exit.code == 137 and self._paths is not None and self._paths.oom(id).exists()
        return Exit(exit.code, exit.at, is_oom)

    async def record_exits(self) -> None:
        """conmon sees to that."""

    async def states_of(self, ids: Collection[str]) -> dict[str, str]:
        """Return Podman's word for the state of each of these containers that exists. An inspect
        would make Podman log an error for each container of a light pod that has ended."""
        path = _states_path(ids)
        return await self._call("list containers", lambda api: responses.states(api.get(path)))

    def signal(self, id: str, pid: int, number: int) -> None:
        # The agent's user owns the container's user namespace, so it may signal any user in it. The
        # caller is watching this process for its exit.
        with suppress(ProcessLookupError):  # it has just exited
            os.kill(pid, number)

    @property
    def health(self) -> RuntimeHealth:
        return self._health

    async def wait_health(self, seen: RuntimeHealth) -> RuntimeHealth:
        while self._health == seen:
            await self._health_changed.wait()
        return self._health

    # --- for the repair of the store ---------------------------------------------------------

    @contextmanager
    def creations_paused(self) -> Iterator[None]:
        """Make `create_container` wait, so that an image stays unused until it is removed."""
        self._pause = pause = trio.Event()
        try:
            yield
        finally:
            self._pause = None
            pause.set()

    async def stop(self, id: str) -> None:
        path = f"/containers/{id}/stop?timeout={STOP_S}"
        await self._change(f"stop container {id[:12]}", lambda api: api.post(path, ok=(304, _GONE)))

    async def unused_volumes(self) -> Sequence[Path]:
        """Return the folders of the anonymous volumes that no container has."""
        path = f"/volumes/json?filters={quote(json.dumps({'dangling': ['true']}))}"
        return await self._inspect(path, responses.anonymous_volumes, "list volumes")

    async def remove_volume(self, name: str) -> None:
        path = f"/volumes/{name}"
        await self._change(f"remove volume {name[:12]}", lambda api: api.delete(path, ok=(_GONE,)))

    # --- calls -------------------------------------------------------------------------------

    async def _sync(self, verb: str) -> None:
        """Make the store durable. Podman syncs the record of an image, but not its files.

        A pull, import or copy is reported as done only after this."""
        root = (await self.storage_paths()).graph_root
        try:
            await trio.to_thread.run_sync(
                atomic.sync_file_system, root, abandon_on_cancel=True, limiter=self._transfers
            )
        except OSError as error:
            raise RuntimeFailed(f"{verb}: sync {root}: {error.strerror}") from error

    async def _change(self, verb: str, ask: Callable[[_Api], T]) -> T:
        """A call that creates, starts or removes."""
        return await self._call(verb, ask, timeout_s=self._change_timeout_s)

    async def _inspect(self, path: str, read: Callable[[Any], T], verb: str = "inspect image") -> T:
        return await self._transfer(
            verb, lambda api: read(api.get(path, ok=(_GONE,))), LOCKED_TIMEOUT_S
        )

    async def _copy(self, verb: str, path: str, timeout_s: float, registry: Registry) -> None:
        """Push or pull. `path` ends with the parameter that names the image in the registry."""
        path += f"{quote(registry.address + TEMPORARY, safe='')}&tlsVerify=false"
        await self._transfer(verb, lambda api: api.copy(path, registry.login), timeout_s)

    async def _transfer(self, verb: str, ask: Callable[[_Api], T], timeout_s: float) -> T:
        """A call that may be long. It takes none of the pods' threads, and has a connection of its
        own. Cancelling the call shuts that down, which stops both Podman and the thread."""
        sockets: list[socket.socket] = []

        def connected(sock: socket.socket) -> None:
            sockets.append(sock)
            trio.from_thread.check_cancelled()  # The shutdown below may have come too early.

        def alone(_shared: _Api) -> T:
            with _session(self._url, connected) as session:
                return ask(_Api(session, time.monotonic() + timeout_s))

        try:
            return await self._call(verb, alone, timeout_s=timeout_s, limiter=self._transfers)
        finally:
            for sock in sockets:
                with suppress(OSError):  # The thread has closed it.
                    sock.shutdown(socket.SHUT_RDWR)

    async def _call(
        self,
        verb: str,
        ask: Callable[[_Api], T],
        *,
        timeout_s: float = 0.0,
        limiter: trio.CapacityLimiter | None = None,
    ) -> T:
        """Run `ask` in a thread. Raises RuntimeFailed or RuntimeUnavailable, both with `verb`.

        The timeout begins with the call's turn. A long queue says nothing about Podman's health."""
        timeout_s = timeout_s or self._timeout_s
        async with nullcontext() if limiter else self._turns:
            with self._guarded(verb, timeout_s):
                return await trio.to_thread.run_sync(
                    self._in_thread,
                    ask,
                    timeout_s,
                    abandon_on_cancel=True,
                    limiter=limiter or self._limiter,
                )

    @contextmanager
    def _guarded(self, verb: str, timeout_s: float) -> Iterator[None]:
        """Put a call under the breaker, its timeout and `_cancel_hung_calls`."""
        if self._breaker.open:
            raise RuntimeUnavailable(f"{verb}: Podman is unavailable: {self._health.message}")
        scope = trio.move_on_after(timeout_s)
        self._in_progress[scope] = trio.current_time()
        self._calling.set()
        try:
            with scope:
                yield
            if scope.cancelled_caught and trio.current_time() < scope.deadline:
                raise RuntimeUnavailable("Podman is not responding")
            if scope.cancelled_caught:
                raise RuntimeUnavailable(f"no response in {timeout_s:g} s")
        except RuntimeFailed as error:
            raise RuntimeFailed(f"{verb}: {error.message}") from error
        except RuntimeUnavailable as error:
            self._unanswered(verb, error.message)
            raise RuntimeUnavailable(f"{verb}: {error.message}") from error
        finally:
            del self._in_progress[scope]

    async def _cancel_hung_calls(self) -> None:
        """Cancel slow calls if the service does not respond to a ping. While there are no calls,
        close the connections and sleep."""
        while True:
            if not self._in_progress:
                self._close_idle()
                self._calling = trio.Event()
                await self._calling.wait()
            await trio.sleep(SLOW_CALL_S)
            slow = self._slow()
            if slow and not await self._ping():
                for scope in slow:
                    scope.cancel()

    def _close_idle(self) -> None:
        """Close idle connections, which would keep Podman's service running for two more minutes.
        The next call reconnects in 0.1 ms."""
        idle = []
        with suppress(IndexError):
            while True:
                idle.append(self._sessions.pop())
        for session in idle:
            session.close()
            self._sessions.append(session)

    def _slow(self) -> tuple[trio.CancelScope, ...]:
        now = trio.current_time()
        return tuple(scope for scope, at in self._in_progress.items() if now - at >= SLOW_CALL_S)

    async def _ping(self) -> bool:
        with trio.move_on_after(PING_TIMEOUT_S):
            try:
                return await trio.to_thread.run_sync(
                    self._in_thread,
                    lambda api: api.ping(),
                    PING_TIMEOUT_S,
                    abandon_on_cancel=True,
                    limiter=self._pings,
                )
            except (RuntimeFailed, RuntimeUnavailable) as error:
                self._set_health(False, self._health_message(error.message))
        return False

    def _in_thread(self, ask: Callable[[_Api], T], timeout_s: float) -> T:
        """Run `ask` in a worker thread. A session that got no response is discarded."""
        try:
            session = self._sessions.pop()
        except IndexError:
            session = _session(self._url)
        answered = False
        try:
            result = ask(_Api(session, time.monotonic() + timeout_s))
            answered = True
            return result
        except RuntimeFailed:
            answered = True
            raise
        except (KeyError, TypeError, ValueError, AttributeError) as error:
            raise RuntimeUnavailable(f"unexpected response: {error!r}") from error
        finally:
            if answered:
                self._sessions.append(session)
            else:
                session.close()

    async def storage_paths(self) -> responses.StoragePaths:
        if self._paths is None:
            await self.info()
        assert self._paths is not None
        return self._paths

    async def _ask_exit(self, id: str, exit: Exit) -> Exit:
        """Ask Podman for the exit code of a container that left no exit file."""
        path = f"/containers/{id}/json"
        try:
            found = await self._call(f"inspect {id[:12]}", lambda api: api.get(path, ok=(_GONE,)))
        except (RuntimeUnavailable, RuntimeFailed) as error:
            log.warning("podman.exit_unknown id=%s error=%s", id, error)
            return exit
        state = found.get("State") if isinstance(found, dict) else None
        if isinstance(state, dict) and state.get("Status") in ("exited", "stopped"):
            return Exit(
                int(state.get("ExitCode", 137)), responses.epoch(state.get("FinishedAt")) or exit.at
            )
        return exit

    # --- health ------------------------------------------------------------------------------

    def _unanswered(self, verb: str, why: str) -> None:
        if self._breaker.failed(trio.current_time()):
            log.warning("podman.unavailable error=%s: %s", verb, why)
        self._set_health(False, self._health_message(why))
        self._opened.set()

    def _health_message(self, why: str) -> str:
        then = "running containers are not affected, and edgek keeps retrying"
        return f"Podman's service at {self._path}: {why}; {then}"

    def _set_health(self, ok: bool, message: str) -> None:
        if ok == self._health.ok:
            return
        if ok:
            log.info("podman.recovered after_s=%.1f", time.time() - self._health.since)
        self._health = RuntimeHealth(ok, time.time(), message[:MESSAGE_CHARS_MAX])
        self._health_changed.set()
        self._health_changed = trio.Event()


# --- in the thread -------------------------------------------------------------------------


def _session(url: str, connected: Callable[[socket.socket], None] = lambda _: None) -> Any:
    """Create a podman-py client that closes its socket when a connection attempt fails, instead of
    leaving that to the garbage collector."""
    from podman.api import uds
    from podman.api.client import APIClient

    class Connection(uds.UDSConnection):  # type: ignore[misc]
        def connect(self) -> None:
            sock = uds.UDSSocket(self.uds)
            try:
                sock.settimeout(self.timeout)
                sock.connect()
                connected(sock)
            except BaseException:
                sock.close()
                raise
            self.sock = sock

    class Pool(uds.UDSConnectionPool):  # type: ignore[misc]
        ConnectionCls = Connection

    session = APIClient(base_url=url, version=API_VERSION, num_pools=1, max_pool_size=1)
    session.adapters["http://"].poolmanager.pool_classes_by_scheme = {"http": Pool}
    return session


class _Api:
    """Wraps podman-py's session for one call: it handles JSON and raises edgek's errors."""

    def __init__(self, session: Any, deadline: float) -> None:
        self._session = session
        self._deadline = deadline

    def get(self, path: str, *, ok: tuple[int, ...] = ()) -> Any:
        return self._json(self._session.get, path, ok)

    def download(self, path: str) -> bytes:
        """Return the body, or nothing if Podman refuses."""
        status, body = self._exchange(self._session.get, path)
        return body if status < 400 else b""

    def post_text(self, path: str) -> str:
        return _accepted(*self._exchange(self._session.post, path)).decode().strip()

    def delete(self, path: str, *, ok: tuple[int, ...] = ()) -> Any:
        return self._json(self._session.delete, path, ok)

    def post(
        self, path: str, payload: Mapping[str, Any] | None = None, *, ok: tuple[int, ...] = ()
    ) -> Any:
        data = json.dumps(payload) if payload is not None else None
        headers = {"Content-Type": "application/json"}
        return self._json(self._session.post, path, ok, data=data, headers=headers)

    def upload(self, path: str, tar: Iterable[bytes]) -> Any:
        headers = {"Content-Type": "application/x-tar"}
        return self._json(self._session.post, path, (), data=tar, headers=headers)

    def stream(self, path: str, take: Callable[[bytes], None]) -> None:
        """Give `take` a body of any size, in chunks."""
        if rest := _accepted(*self._exchange(self._session.get, path, take)):
            take(rest)

    def copy(self, path: str, login: Credentials) -> None:
        """Push or pull. Podman reports a failure in one of the response's JSON lines."""
        headers = {"X-Registry-Auth": login.header()}
        body = _accepted(*self._exchange(self._session.post, path, headers=headers))
        for line in filter(bytes.strip, body.splitlines()):
            if error := responses.parse(line).get("error"):
                raise RuntimeFailed(str(error)[-MESSAGE_CHARS_MAX:])

    def ping(self) -> bool:
        _, body = self._exchange(self._session.get, "/_ping")
        if body.strip() != b"OK":
            raise RuntimeUnavailable(f"unexpected response to a ping: {body[:40]!r}")
        return True

    def _json(self, verb: Callable[..., Any], path: str, ok: tuple[int, ...], **more: Any) -> Any:
        status, body = self._exchange(verb, path, **more)
        if status in ok:
            return None
        return responses.parse(body) if _accepted(status, body).strip() else None

    def _exchange(
        self,
        verb: Callable[..., Any],
        path: str,
        take: Callable[[bytes], None] | None = None,
        **more: Any,
    ) -> tuple[int, bytes]:
        import requests
        import urllib3
        from podman.errors import APIError

        try:
            left = max(0.1, self._deadline - time.monotonic())
            response = verb(path, timeout=left if left < math.inf else None, stream=True, **more)
            try:
                body = bytearray()
                for chunk in response.iter_content(CHUNK_BYTES):
                    body += chunk
                    if take and response.status_code < 400 and len(body) >= CHUNK_BYTES:
                        take(bytes(body))
                        body.clear()
                    if len(body) > ANSWER_BYTES_MAX:
                        raise RuntimeUnavailable(
                            f"the response is larger than {ANSWER_BYTES_MAX} bytes"
                        )
                    if time.monotonic() > self._deadline:
                        raise RuntimeUnavailable("the response did not finish in time")
                return int(response.status_code), bytes(body)
            finally:
                response.close()
        except (requests.RequestException, urllib3.exceptions.HTTPError, APIError, OSError) as e:
            raise RuntimeUnavailable(_cause(e)) from e


def _accepted(status: int, body: bytes) -> bytes:
    if status >= 400:
        raise RuntimeFailed(responses.refusal(status, body))
    return body


def _states_path(ids: Collection[str]) -> str:
    filters = quote(json.dumps({"id": sorted(ids)}))
    return f"/containers/json?all=true&sync=true&filters={filters}"  # Podman 5 needs `sync`.


def _tag_query(name: str) -> str:
    repository, _, tag = name.rpartition(":")
    return f"repo={quote(repository, safe='')}&tag={quote(tag, safe='')}"


def _digests(image: Any) -> tuple[str, ...]:
    """Return an inspected image's digests, starting with the one it was stored under."""
    own = f"@{image.get('Digest') or ''}"
    named = sorted(responses.repo_digests(image), key=lambda name: not name.endswith(own))
    return tuple(named) or ((own,) if own != "@" else ())


def _read_pid(path: Path) -> int:
    """Return 0 if the file is gone, which means that the container has already exited."""
    return read_number(path) or 0


def _cause(error: BaseException) -> str:
    """Describe the innermost exception of a chain, with unprintable characters escaped."""
    seen = 0
    while seen < 8 and (error.__cause__ or error.__context__) is not None:
        error = error.__cause__ or error.__context__  # type: ignore[assignment]
        seen += 1
    if isinstance(error, FileNotFoundError | ConnectionRefusedError):
        return f"cannot connect: {error.strerror}"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return f"invalid response: {type(error).__name__}: {str(error)[:80]!a}"
