"""Serves logs, exec, attach and port forwarding for the pods of this node.

None of these calls Podman: logs are files, commands are started by the exec helper, and a pidfd
shows when a container has exited.
"""

from __future__ import annotations

import os
import select
from collections.abc import AsyncGenerator, Mapping, Sequence
from contextlib import ExitStack, aclosing
from typing import TYPE_CHECKING, NamedTuple, Protocol

import trio

from edgek import syscalls
from edgek.api.container import Container
from edgek.api.kinds.pod_state import is_one_off, is_terminal, keeps_containers
from edgek.api.pod import ContainerStatus, Pod
from edgek.config import Config
from edgek.errors import BadRequest, NotFound, Unavailable
from edgek.host.facts.usage import Measured, Sample
from edgek.host.mounts.cleanup import pause_pid
from edgek.host.runtime.exec.nsexec import Session, Zygote
from edgek.host.runtime.exec.oci import conmon_of
from edgek.host.runtime.exec.overrides import NONE, Overrides
from edgek.host.runtime.model import LogPosition, ObservedContainer, Phase
from edgek.pods.exec.attach import Attached, attach, check_stdin
from edgek.pods.exec.dialing import dial
from edgek.pods.logs import reader as log_files
from edgek.pods.logs.reader import LogFile, LogOptions, log_path, read_log, since_time
from edgek.pods.reporting.usage import Gauge
from edgek.util.classes import evolve

if TYPE_CHECKING:
    from edgek.pods.exec.replay import Replayed

ADOPTION_WAIT_S = 10.0  # Podman's service starts within a second unless something is wrong.


class Running(Protocol):
    """A running `ObservedContainer`."""

    @property
    def pid(self) -> int: ...
    @property
    def first_attempt(self) -> int: ...


class _Run(NamedTuple):
    """Where the output of one run is."""

    log: int  # the attempt for which its container was created
    start: LogPosition
    end: LogPosition | None


class Pods(Protocol):
    """The part of `edgek.pods.interface.Pods` that is needed here."""

    adopted: trio.Event  # Set once the running containers have been listed.

    def running(self, uid: str, container: str) -> Running | None: ...
    def newest(self, uid: str, container: str) -> ObservedContainer | None: ...
    def processes(self) -> Mapping[str, Mapping[str, int]]: ...
    async def start_attached(self, uid: str, container: str, *, stdin: bool) -> Attached | None: ...
    async def layer(self, uid: str, container: str) -> str: ...
    def signal(self, uid: str, container: str, number: int) -> None: ...
    def set_grace(self, uid: str, seconds: int) -> None: ...


class NodePodIO:
    """How the API reaches this node's containers. `pods` is set when the pod manager starts."""

    def __init__(self, config: Config, zygote: Zygote) -> None:
        self._config = config
        self._zygote = zygote
        self.pods: Pods | None = None
        self._gauge = Gauge(self.processes)

    def processes(self) -> Mapping[str, Mapping[str, int]]:
        """The pid of each running container, by pod uid and container name."""
        return self.pods.processes() if self.pods is not None else {}

    async def readings(self) -> Mapping[str, Mapping[str, Sample]]:
        """The counters of each running container, by pod uid and container name."""
        return await self._gauge.look()

    async def usage(self) -> Measured:
        """What this node and its pods use now; takes about a second."""
        return await self._gauge.measure()

    async def logs(
        self,
        pod: Pod,
        container: str,
        *,
        follow: bool = False,
        previous: bool = False,
        since_s: float | None = None,
        tail: int | None = None,
        timestamps: bool = False,
        limit_bytes: int | None = None,
        after: tuple[str, ...] = (),
        last_run: bool = False,
    ) -> AsyncGenerator[bytes]:
        """With `follow` it ends when the container has ended. `since_s` is the age of the oldest
        wanted line, and `tail` counts lines. Errors are raised from the first step of the
        iteration. A part of a line is passed on as it comes, so a chunk may end inside one.
        `after` is as in `LogOptions`. `last_run` omits a Compose container's earlier runs."""
        self._check(pod, container)
        uid = pod.metadata.uid or ""
        options = LogOptions(
            tail=tail, since=since_time(since_s), timestamps=timestamps, limit_bytes=limit_bytes
        )
        options = evolve(options, after=after)
        if last_run and self.pods and (newest := self.pods.newest(uid, container)):
            options = evolve(options, start=newest.log_from, since=None)
        if previous and (ended := self._previous_run(pod, container)):
            attempt, follow = ended.log, False
            options = evolve(options, start=ended.start, end=ended.end)
        else:
            attempt = self._attempt(pod, container, previous=previous)
        with ExitStack() as stack:
            writer = None
            running = self._running(pod, container)
            if follow and running is not None and running.first_attempt == attempt:
                writer = stack.enter_context(_Monitored(running.pid))
            path = log_path(self._config.state_dir, uid, container, attempt)
            async with aclosing(read_log(path, options, writer)) as chunks:
                async for chunk in chunks:
                    yield chunk

    async def exec(
        self,
        pod: Pod,
        container: str,
        argv: Sequence[str],
        *,
        stdin: bool = False,
        stdout: bool = True,
        stderr: bool = True,
        tty: bool = False,
        overrides: Overrides = NONE,
    ) -> Session:
        """Starts the process. Raises NotFound (no such container), BadRequest (it does not run, or
        there is no command), TooManyRequests, RuntimeFailed, Unavailable."""
        self._check(pod, container)
        running = await self._adopted(pod, container)
        if running is None:
            raise BadRequest(f"exec in {_where(pod, container)}: the container is not running")
        try:
            return await self._zygote.start(
                running.pid,
                argv,
                stdin=stdin,
                stdout=stdout,
                stderr=stderr,
                tty=tty,
                overrides=overrides,
            )
        except NotFound as error:
            raise BadRequest(
                f"exec in {_where(pod, container)}: the container has just exited"
            ) from error

    async def start_as_root(self, argv: Sequence[str]) -> Session:
        """Starts a program of the host as root in Podman's user and mount namespaces."""
        pid = pause_pid(self._config)
        if pid is None:
            raise Unavailable("cannot reach volumes: Podman has not created its user namespace yet")
        return await self._zygote.start(pid, argv, stdin=True, in_mntns=True)

    async def files(self, pod: Pod, container: str, verb: str, overrides: Overrides) -> Session:
        """Starts `storage/container_files.py` for the container, with the rights of an exec. Raises
        what `exec` does, but not for a container that does not run."""
        from edgek.pods.exec.files import program

        self._check(pod, container)
        spec = _spec(pod, container)
        assert spec is not None, "it was just checked"
        running = await self._adopted(pod, container)
        layer = ""
        if verb == "written" and self.pods is not None:
            layer = await self.pods.layer(pod.metadata.uid or "", container)
        if running is not None:
            await self._zygote.gates.wait_open([running.pid])
            running = self._running(pod, container)
        pid = running.pid if running is not None else 0
        argv = program(self._config, pod, spec, pid, verb, overrides, layer)
        return await self.start_as_root(argv)

    async def replay(self, pod: Pod, container: str, *, stdin: bool = False) -> Replayed:
        """Like `attach`, with the output from the start. The process may have ended. Raises
        BadRequest (it has not started, or has no stdin) and NotFound."""
        from edgek.pods.exec.replay import Replayed

        self._check(pod, container)
        spec = _spec(pod, container)
        check_stdin(stdin, spec.stdin if spec is not None else None, _where(pod, container))
        running = await self._adopted(pod, container)
        attempt = (
            running.first_attempt if running else self._attempt(pod, container, previous=False)
        )
        path = log_path(self._config.state_dir, pod.metadata.uid or "", container, attempt)
        with ExitStack() as stack:
            session = Replayed(stack.enter_context(LogFile(path)))
            conmon = conmon_of(running.pid) if running is not None else None
            if running is not None and conmon is not None:
                try:
                    session.live = await attach(conmon.bundle, stdin=stdin)
                except Unavailable:
                    if conmon_of(running.pid) is not None:
                        raise
            stack.pop_all()
        return session

    async def attach(self, pod: Pod, container: str, *, stdin: bool = False) -> Attached:
        """Attaches to the container's main process. Leaving the session does not stop it. Raises
        BadRequest (it does not run, or has no stdin) and Unavailable."""
        self._check(pod, container)
        spec = _spec(pod, container)
        check_stdin(stdin, spec.stdin if spec is not None else None, _where(pod, container))
        running = await self._adopted(pod, container)
        if self.pods is not None and is_one_off(pod):
            first = await self.pods.start_attached(pod.metadata.uid or "", container, stdin=stdin)
            if first is not None:
                return first
        conmon = conmon_of(running.pid) if running is not None else None
        if conmon is None:
            logs = f"edgek logs {pod.metadata.name} -c {container} -n {pod.metadata.namespace}"
            raise BadRequest(
                f"attach to {_where(pod, container)}: the container is not running",
                hint=f"see its output: {logs}",
            )
        return await attach(conmon.bundle, stdin=stdin)

    async def dial(self, pod: Pod, port: int) -> trio.SocketStream:
        """A connection to that port as from inside the pod (127.0.0.1). Raises BadRequest (nothing
        runs, or nothing listens) and Unavailable."""
        for container in pod.spec.containers:
            self._check(pod, container.name)
            running = await self._adopted(pod, container.name)
            if running is not None:
                return await dial(self._zygote, running.pid, port)
        raise BadRequest(f"connect to port {port}: pod {pod.metadata.name} is not running")

    async def signal(self, pod: Pod, container: str, number: int) -> None:
        """Send a person's signal to the container's main process, if that runs. Raises NotFound (no
        such container) and Unavailable."""
        self._check(pod, container)
        if await self._adopted(pod, container) and self.pods:
            self.pods.signal(pod.metadata.uid or "", container, number)

    def set_grace(self, pod: Pod, seconds: int) -> None:
        """Set the grace period of the pod's deletion, which has begun or is about to. Raises
        Unavailable."""
        if self.pods is None or not self.pods.adopted.is_set():
            raise Unavailable("the container runtime has not been read yet")
        self.pods.set_grace(pod.metadata.uid or "", seconds)

    async def _adopted(self, pod: Pod, container: str) -> Running | None:
        """As `_running`, but right after the agent's start it waits until pods are adopted."""
        if self.pods is not None and not self.pods.adopted.is_set():
            with trio.move_on_after(ADOPTION_WAIT_S):
                await self.pods.adopted.wait()
            if not self.pods.adopted.is_set():
                raise Unavailable(
                    f"exec in {_where(pod, container)}: Podman has not listed the containers yet",
                    hint="see `edgek status`; the pod keeps running",
                )
        return self._running(pod, container)

    def _running(self, pod: Pod, container: str) -> Running | None:
        if self.pods is None:
            raise Unavailable("the container runtime has not been read yet")
        return self.pods.running(pod.metadata.uid or "", container)

    def _check(self, pod: Pod, container: str) -> None:
        if _spec(pod, container) is None:
            raise NotFound(f"container {container} is not in pod {pod.metadata.name}")
        if pod.spec.node_name and pod.spec.node_name != self._config.node_name:
            raise Unavailable(
                f"pod {pod.metadata.name} runs on node {pod.spec.node_name}",
                hint="send the request to that node",
            )

    def _previous_run(self, pod: Pod, container: str) -> _Run | None:
        """Find the output of the run in `lastState`, if the pod keeps its containers."""
        if self.pods is None or not keeps_containers(pod):
            return None
        newest, status = (
            self.pods.newest(pod.metadata.uid or "", container),
            _status(pod, container),
        )
        if newest is None or newest.removed:
            return None
        if newest.phase is Phase.EXITED and status is not None and status.state.waiting:
            return _Run(newest.first_attempt, newest.log_from, None)
        if (earlier := newest.earlier) is None:
            return None
        end = newest.log_from if earlier.id == newest.id else None
        return _Run(earlier.first_attempt, earlier.log_from, end)

    def _attempt(self, pod: Pod, container: str, *, previous: bool) -> int:
        """Return the number of the attempt whose log was asked for."""
        kept = log_files.attempts(self._config.state_dir, pod.metadata.uid or "", container)
        status = _status(pod, container)
        waits = status is not None and status.state.waiting is not None
        if previous:
            earlier = kept[:-1]
            if waits and status is not None and (ended := status.last_state.terminated):
                # In a crash loop, the next attempt may or may not have its empty log already.
                last = status.restart_count - (ended.container_id != status.container_id)
                earlier = tuple(n for n in kept if n <= last) if status.container_id else kept
            if not earlier:
                raise BadRequest(
                    f"previous terminated container {container} in pod {pod.metadata.name} "
                    "not found"
                )
            return earlier[-1]
        if not kept and pod.metadata.deletion_timestamp is not None:
            raise NotFound(f"pod {pod.metadata.name} is being deleted: its logs are gone")
        if not kept and is_terminal(pod):
            why = pod.status.message or pod.status.reason or "no reason given"
            raise BadRequest(f"pod {pod.metadata.name} has ended with no log of {container}: {why}")
        if not kept:
            waiting = status.state.waiting if status is not None else None
            why = (waiting.reason if waiting is not None else None) or "ContainerCreating"
            raise BadRequest(
                f"container {container} in pod {pod.metadata.name} is waiting to start: {why}"
            )
        return kept[-1]


class _Monitored:
    """The writer of a running container's log: its conmon, seen through pidfds."""

    def __init__(self, pid: int) -> None:
        conmon = conmon_of(pid)
        self._stack = ExitStack()
        self._container = self._open(pid)
        self._conmon = self._open(conmon.pid) if conmon is not None else self._container

    def __enter__(self) -> _Monitored:
        return self

    def __exit__(self, *exc: object) -> None:
        self._stack.close()

    async def wait_gone(self) -> None:
        """Wait for conmon, which writes all of the container's output before it exits."""
        if self._conmon is None:
            await trio.lowlevel.checkpoint()
            return
        await trio.lowlevel.wait_readable(self._conmon)

    def ended(self) -> bool:
        return self._container is None or _is_ready(self._container)

    def _open(self, pid: int) -> int | None:
        """Return a pidfd, or None if the process is gone."""
        try:
            fd = syscalls.pidfd_open(pid)
        except ProcessLookupError:
            return None
        self._stack.callback(os.close, fd)
        return fd


def _is_ready(pidfd: int) -> bool:
    poll = select.poll()
    poll.register(pidfd, select.POLLIN)
    return bool(poll.poll(0))


def _spec(pod: Pod, container: str) -> Container | None:
    return next((c for c in pod.spec.every_container if c.name == container), None)


def _status(pod: Pod, container: str) -> ContainerStatus | None:
    return next((s for s in pod.status.every_container if s.name == container), None)


def _where(pod: Pod, container: str) -> str:
    return f"container {container} of pod {pod.metadata.namespace}/{pod.metadata.name}"
