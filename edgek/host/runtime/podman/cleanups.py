"""Cleans up after many containers at once, in place of a Podman process after each exit.

When a container exits, conmon starts `podman container cleanup`, which records the exit code and
unmounts the container. That costs as much as a start, and is needless for a container that is about
to be removed or started again. Podman has no setting against it, and its API has no such call.

So Podman is given a wrapper as its conmon. For a container that has a marker file, it puts flock(1)
before that command, and the agent holds the lock. This fails safe:

- Without a marker, or with arguments that the wrapper does not know, conmon gets them unchanged.
- While no agent holds the lock, the command runs as Podman has made it.
- A marker stays until its container is clean, so the next agent finishes what this one has left.
- If the agent's own cleanup fails, it gives up the lock.

Source: conmon(8), containers.conf(5), and `CreateExitCommandArgs` in Podman 4.3 and 5.4.
"""

from __future__ import annotations

import fcntl
import json
import logging
import os
import shlex
import shutil
import tomllib
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path

import trio

from edgek.config import Config
from edgek.errors import EdgekError
from edgek.host.runtime.exec.nsexec import Zygote
from edgek.host.runtime.podman import registry_config, service
from edgek.util import atomic

log = logging.getLogger(__name__)

# An exit code is recorded as soon as Podman's own process would do it. By then, the removal or the
# next start of most containers has begun.
RECORD_AFTER_S = 0.1
BATCH_S = 3.0  # One process cleans up after all exits of this time.
RETRY_S = 5.0
CLEANUP_TIMEOUT_S = 300.0
TRIES_MAX = 3  # for one container
_UNCLEAN, _CLEAN = "stopped", ("exited", "")  # Podman's states; "" is a removed container's
_HEAD = "# Written by the edgek agent when it starts.\n"
_SETTING = "containers.conf.d/edgek-conmon.conf"
_SYSTEM_FOLDERS = (Path("/usr/share/containers"), Path("/etc/containers"))
# Where Podman looks for conmon, in its order.
_CONMON_FOLDERS = (
    "/usr/libexec/podman:/usr/local/libexec/podman:/usr/local/lib/podman:"
    "/usr/bin:/usr/sbin:/usr/local/bin:/usr/local/sbin"
)
# Of two values of --exit-command, conmon takes the last. It keeps the order of their arguments.
_WRAPPER = """\
#!/bin/sh
{head}arg=--exit-command-arg
if [ "$3" = -c ] && [ -e {markers}/"$4" ]; then
    case "$*" in
    *" --exit-command "{podman}" $arg "*" $arg cleanup $arg $4" | \\
    *" --exit-command "{podman}" $arg "*" $arg cleanup $arg --stopped-only $arg $4")
        set -- "$@" --exit-command {flock}
        set -- $arg --nonblock $arg --shared $arg {lock} $arg {podman} "$@"
    esac
fi
exec {conmon} "$@"
"""


def wrap_conmon(config: Config) -> None:
    """Write the wrapper, and name it in Podman's settings. This blocks."""
    try:
        folder = _settings_folder()
        wrapper, setting = folder / "edgek-conmon", folder / _SETTING
        script = "" if _has_own_conmon(folder) else _script(config)
        if script:
            setting.parent.mkdir(parents=True, exist_ok=True)
            _update(_lock_path(), "", 0o600)
            _update(wrapper, script, 0o700)
        if not (script and os.access(wrapper, os.X_OK)):  # Its disk may be mounted with noexec.
            setting.unlink(missing_ok=True)
            return
        paths = json.dumps([str(wrapper), shutil.which("conmon", path=_CONMON_FOLDERS)])
        is_new = _update(setting, f"{_HEAD}[engine]\nconmon_path = {paths}\n", 0o600)
        if is_new and not config.podman_spawn:
            registry_config.end_service(config.podman_socket)
    except (OSError, RuntimeError, ValueError) as error:  # RuntimeError: the user has no home
        log.warning("podman.conmon_not_wrapped error=%s", error)


def _script(config: Config) -> str:
    """Return "" if one of the programs is missing."""
    conmon = shutil.which("conmon", path=_CONMON_FOLDERS)
    podman, flock = shutil.which("podman"), shutil.which("flock")
    if not (conmon and podman and flock):
        return ""
    paths = {
        "conmon": conmon,
        "podman": os.path.realpath(podman),  # as it names itself
        "flock": flock,
        "lock": str(_lock_path()),
        "markers": str(_markers(config)),
    }
    return _WRAPPER.format(head=_HEAD, **{name: shlex.quote(path) for name, path in paths.items()})


def _has_own_conmon(own_folder: Path) -> bool:
    """Return whether an administrator has chosen a conmon, which the wrapper would override."""
    for folder in (*_SYSTEM_FOLDERS, own_folder):
        files = {*folder.glob("containers.conf"), *folder.glob("containers.conf.d/*.conf")}
        for file in files - {own_folder / _SETTING}:
            if "conmon_path" in tomllib.loads(file.read_text()).get("engine", {}):
                return True
    return False


def _update(path: Path, text: str, mode: int) -> bool:
    """Return whether the file had to be written."""
    if path.exists() and path.read_text() == text:
        return False
    atomic.write(path, text.encode(), mode=mode)
    return True


def _settings_folder() -> Path:
    return Path.home() / ".config/containers"


def _lock_path() -> Path:
    return _settings_folder() / "edgek-conmon.lock"


def _markers(config: Config) -> Path:
    return config.run_dir / "cleanups"


class Cleanups:
    """`states_of` asks Podman for containers' states, which makes it record their exits."""

    def __init__(
        self,
        config: Config,
        helper: Zygote,
        states_of: Callable[[Collection[str]], Awaitable[Mapping[str, str]]],
    ) -> None:
        self._config = config
        self._helper = helper
        self._states_of = states_of
        self._folder = _markers(config)
        self._marked = {marker.name for marker in self._folder.glob("*")}
        self._to_check = set(self._marked)  # They may have exited.
        self._checking: set[str] = set()  # An exit during that call is checked again.
        self._to_clean: set[str] = set()
        self._cleaning: Collection[str] = ()
        self._removing: set[str] = set()
        self._has_exits = trio.Event()
        self._has_batch = trio.Event()
        self._batch_done = trio.Event()
        self._lock = ExitStack()
        self._is_locked = False
        self._has_given_up = False
        self._tries = Counter[str]()  # by container id

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        with self._lock:
            if self._marked:
                self._try_lock()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._check_exits)
                nursery.start_soon(self._clean_batches)
                task_status.started()

    async def take_over(self, id: str) -> None:
        """Call this before each start of a container. Podman cleans up after its earlier run."""
        await self._withdraw(id)
        self._try_lock()
        with suppress(OSError):  # Then conmon cleans up.
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            (self._folder / id).touch()
            self._marked.add(id)

    def exited(self, id: str) -> None:
        if id in self._marked and id not in self._removing:
            self._to_check.add(id)
            self._has_exits.set()

    @asynccontextmanager
    async def removing(self, id: str) -> AsyncIterator[None]:
        """Podman cleans up when it removes a container, and refuses a batch that names one."""
        await self._withdraw(id)
        self._removing.add(id)
        try:
            yield
            self._unmark(id)
        finally:
            self._removing.discard(id)
            self.exited(id)  # It still has its marker if the removal has failed.

    async def _withdraw(self, id: str) -> None:
        while id in self._cleaning:
            await self._batch_done.wait()
        self._to_check.discard(id)
        self._checking.discard(id)
        self._to_clean.discard(id)
        del self._tries[id]

    def _unmark(self, id: str) -> None:
        if id in self._marked:
            self._marked.remove(id)
            del self._tries[id]
            with suppress(OSError):
                (self._folder / id).unlink()

    def _try_lock(self) -> None:
        """This fails while one of Podman's own cleanups runs. The next start tries again."""
        if self._is_locked or self._has_given_up:
            return
        with suppress(OSError, RuntimeError), ExitStack() as stack:
            file = stack.enter_context(_lock_path().open("rb"))
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            self._lock.push(stack.pop_all())
            self._is_locked = True

    async def _check_exits(self) -> None:
        while True:
            if not (self._to_check or self._checking):
                self._has_exits = trio.Event()
                await self._has_exits.wait()
            await trio.sleep(RECORD_AFTER_S)
            try:
                await self.record_exits()
            except EdgekError as error:
                log.debug("podman.exit_not_recorded error=%s", error)
                await trio.sleep(RETRY_S)

    async def record_exits(self) -> None:
        self._checking |= self._to_check
        self._to_check.clear()
        asked = set(self._checking)
        states = await self._states_of(asked) if asked else {}
        for id in asked & self._checking:  # The others were started or removed meanwhile.
            self._checking.remove(id)
            state = states.get(id, "")
            if state == _UNCLEAN:
                self._schedule(id)
            elif state in _CLEAN:
                self._unmark(id)

    def _schedule(self, id: str) -> None:
        self._tries[id] += 1
        if self._tries[id] <= TRIES_MAX:
            self._to_clean.add(id)
            self._has_batch.set()
            return
        log.warning("podman.cleanups_given_up id=%s", id[:12])
        self._has_given_up = True
        self._lock.close()

    async def _clean_batches(self) -> None:
        """Each container is checked again, because Podman 5 can skip a batch without an error."""
        while True:
            await self._has_batch.wait()
            await trio.sleep(BATCH_S)
            self._has_batch, self._batch_done = trio.Event(), trio.Event()
            self._cleaning, self._to_clean = self._to_clean, set()
            if self._cleaning and (why := await self._run_podman(self._cleaning)):
                log.warning("podman.cleanup_failed error=%r", why)
            for id in self._cleaning:
                self.exited(id)
            self._cleaning = ()
            self._batch_done.set()

    async def _run_podman(self, ids: Collection[str]) -> str:
        """Return why it has failed, or ""."""
        argv = [*service.local_command(self._config), "container", "cleanup", *ids]
        with trio.move_on_after(CLEANUP_TIMEOUT_S):
            try:
                code, _, errors = await self._helper.run_on_host(argv)
            except EdgekError as error:
                return error.message
            return f"exit code {code}: {errors.decode(errors='replace')[-500:]}" if code else ""
        return f"it did not end within {CLEANUP_TIMEOUT_S:g} s"
