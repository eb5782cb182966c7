"""Manages a pod's own files: logs, termination messages, and markers for starts, hooks and stops.

Methods that write raise OSError if the disk fails, and may block on a busy disk.
"""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from pathlib import Path

from edgek.api.container import Container
from edgek.api.kinds.pod_state import has_exited
from edgek.api.pod import ContainerStatus, Pod
from edgek.config import Config
from edgek.host.mounts.prepare import pod_dir, run_pod_dir
from edgek.host.runtime.model import LogPosition, ObservedContainer
from edgek.pods.logs import rotation
from edgek.pods.logs.reader import log_with
from edgek.util import atomic

CUT_OFF_LATE_S = 10.0  # from writing the marker to the first signal, during a shutdown
MESSAGE_BYTES_MAX = 4096  # as in Kubernetes; half of this for a message taken from the log


class PodFiles:
    def __init__(self, config: Config, uid: str) -> None:
        self._config = config
        self._uid = uid

    def paths(self, container: str, attempt: int) -> tuple[Path, Path]:
        """Return the paths of a new container's log and termination message."""
        return self._log(container, attempt), self._termination_file(container, attempt)

    def make(self, container: str, attempt: int) -> None:
        """Prepare the `paths` of a new container. Only the files of the one before it stay."""
        log, message = self.paths(container, attempt)
        for path in (log, message):
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._forget(container, int(log_with(self._log(container, attempt - 1)).stem))
        _make_empty(message)

    def make_again(self, c: ObservedContainer) -> LogPosition:
        """Prepare the files of a container that has run for its next start. Return where its log
        goes on."""
        log, message = self.paths(c.name, c.first_attempt)
        for path in (log, message):
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        _make_empty(message)
        config = self._config
        return rotation.next_run(
            log, config.container_log_bytes_max, config.container_log_files_max
        )

    def forget_attempt(self, c: ObservedContainer) -> None:
        """Remove the markers of an attempt, but not the files of its container."""
        markers = (self._hooked(c), self._cut_off(c), self._final(c), self._killed(c))
        for marker in (*markers, self._started(c)):
            marker.unlink(missing_ok=True)

    def record(self, c: ObservedContainer) -> Path:
        """The file in which `runs.py` describes a container that is started again."""
        return self._termination_file(c.name, c.first_attempt).with_suffix(".record")

    def write_features(self, container: str, text: str) -> Path:
        """Write what the container's volumes support, on tmpfs, and return the file's path."""
        place = run_pod_dir(self._config, self._uid) / "features" / container
        place.parent.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        place.parent.mkdir(mode=0o700, exist_ok=True)
        with atomic.draft(place, synced=False) as out:
            out.write(text.encode())
            os.fchmod(out.fileno(), 0o644)  # the container may read it as any user
        return place

    def _forget(self, container: str, first: int) -> None:
        """Remove the files of all attempts before `first`, including those of removed sandboxes. A
        log's current file is removed last, because that tells a follower that the log has ended."""
        disk, run = pod_dir(self._config, self._uid), run_pod_dir(self._config, self._uid)
        folders = (disk / "logs", disk / "termination", disk / "cut-off", run / "hooks")
        for folder in (each / container for each in folders):
            for name in sorted(os.listdir(folder) if folder.is_dir() else (), reverse=True):
                attempt = name.partition(".")[0]
                if attempt.isdigit() and int(attempt) < first:
                    (folder / name).unlink(missing_ok=True)

    def remove(self, c: ObservedContainer) -> None:
        rotation.remove(self.log(c))
        message = self._termination_file(c.name, c.first_attempt)
        for old in (message, self.record(c), self._hooked(c), self._cut_off(c)):
            old.unlink(missing_ok=True)

    def log(self, c: ObservedContainer) -> Path:
        return self._log(c.name, c.first_attempt)

    def termination_message(
        self, c: ObservedContainer, spec: Container | None, exit_code: int
    ) -> str:
        """Return the termination message, or the end of the log if its policy says so."""
        text = _tail(self._termination_file(c.name, c.first_attempt), MESSAGE_BYTES_MAX)
        policy = spec.termination_message_policy if spec is not None else None
        if text or not exit_code or policy != "FallbackToLogsOnError":
            return text
        return self.log_end(c.name, c.attempt)

    def log_end(self, container: str, attempt: int) -> str:
        raw = _tail(log_with(self._log(container, attempt)), 2 * MESSAGE_BYTES_MAX)
        # k8s-file lines are "<time> <stream> <F|P> <text>"
        lines = [line.split(" ", 3)[-1] for line in raw.splitlines()]
        return "\n".join(lines)[-MESSAGE_BYTES_MAX // 2 :]

    def note_start(self, c: ObservedContainer) -> None:
        """Record that the attempt is about to start, and wait until that is on the disk.

        The marker is empty, so it takes no data block. A second one on tmpfs tells a restart of the
        agent from a boot."""
        marker = self._started(c)
        try:
            for place in (self._started_in_this_boot(c.id), marker):
                place.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
                place.touch()
            with marker.open("rb") as file:
                os.fsync(file.fileno())
            for folder in marker.relative_to(self._config.state_dir).parents:
                atomic.sync_directory(self._config.state_dir / folder)
        except OSError:
            with suppress(OSError):
                marker.unlink()
            raise

    def start_before_boot(self, container: str) -> tuple[int, str] | None:
        """Return the attempt and id of the last start that was noted before the host booted."""
        starts = []
        with suppress(OSError):
            for marker in self._termination_file(container, 0).parent.glob("*.started"):
                attempt, _, id = marker.stem.partition(".")
                if attempt.isdecimal() and not self._started_in_this_boot(id).exists():
                    starts.append((int(attempt), id))
        return max(starts, default=None)

    def is_hooked(self, c: ObservedContainer) -> bool:
        """Return whether the postStart hook of this attempt has succeeded."""
        return os.path.exists(self._hooked(c))  # never raises, whatever the disk does

    def note_hooked(self, c: ObservedContainer) -> None:
        place = self._hooked(c)
        place.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        place.touch()

    def is_cut_off(self, c: ObservedContainer, ended_at: float, grace_s: float) -> bool:
        """Return whether this or an earlier agent stopped the attempt for a partition or shutdown.
        If it ran on past its grace period (`ended_at` is wall time), that stop was cancelled."""
        try:
            noted_at = self._cut_off(c).stat().st_mtime
        except OSError:
            return False
        return ended_at - noted_at <= grace_s + CUT_OFF_LATE_S

    def note_cut_off(self, c: ObservedContainer) -> None:
        place = self._cut_off(c)
        place.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        place.touch()
        _sync_soon(place)

    def forget_cut_off(self, c: ObservedContainer) -> None:
        self._cut_off(c).unlink(missing_ok=True)

    def final_exit(self, c: ObservedContainer) -> int | None:
        """Return the exit code of an attempt that is known to have ended by itself."""
        text = _tail(self._final(c), 3)
        return int(text) if text.isdecimal() else None

    def note_final_exit(self, c: ObservedContainer) -> None:
        self._final(c).write_text(str(c.exit_code))
        _sync_soon(self._final(c))

    def killed_exit(self, c: ObservedContainer) -> int | None:
        """Return the exit code of an attempt that a person's signal has ended."""
        text = _tail(self._killed(c), 3)
        return int(text) if text.isdecimal() else None

    def note_killed_exit(self, c: ObservedContainer) -> None:
        self._killed(c).write_text(str(c.exit_code))
        _sync_soon(self._killed(c))

    # --- paths - ------------------------------------------------------------------------------

    def _log(self, container: str, attempt: int) -> Path:
        return pod_dir(self._config, self._uid) / "logs" / container / f"{attempt}.log"

    def _termination_file(self, container: str, attempt: int) -> Path:
        return pod_dir(self._config, self._uid) / "termination" / container / str(attempt)

    def _cut_off(self, c: ObservedContainer) -> Path:
        """This marker is on disk, because it must be read after a reboot."""
        return pod_dir(self._config, self._uid) / "cut-off" / c.name / str(c.attempt)

    def _started(self, c: ObservedContainer) -> Path:
        return self._termination_file(c.name, c.attempt).with_suffix(f".{c.id}.started")

    def _started_in_this_boot(self, id: str) -> Path:
        return run_pod_dir(self._config, self._uid) / f"{id}.started"

    def _final(self, c: ObservedContainer) -> Path:
        return self._termination_file(c.name, c.attempt).with_suffix(".final")

    def _killed(self, c: ObservedContainer) -> Path:
        return self._final(c).with_suffix(".killed")

    def values(self) -> Path:
        """The folder on tmpfs in which `mounts/staleness.py` notes what the containers got."""
        return run_pod_dir(self._config, self._uid) / "values"

    def _hooked(self, c: ObservedContainer) -> Path:
        """This marker is on tmpfs, which works with a full disk and is cleared by a reboot."""
        return run_pod_dir(self._config, self._uid) / "hooks" / c.name / str(c.attempt)


def log_end(config: Config, pod: Pod, container: ContainerStatus) -> str:
    """Return the end of the container's log. If it runs again, that of the run that ended."""
    before = container.last_state.terminated is not None and not has_exited(container)
    files = PodFiles(config, pod.metadata.uid or "")
    return files.log_end(container.name, container.restart_count - before)


def _make_empty(message: Path) -> None:
    fd = os.open(message, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, 0o666)
    os.fchmod(fd, 0o666)  # the container may write it as any user
    os.close(fd)


def _sync_soon(marker: Path) -> None:
    """Make a marker outlast a power cut. A thread waits for the disk, so the agent need not."""

    def sync() -> None:
        with suppress(OSError), marker.open("rb") as file:  # The pod may be gone by now.
            os.fsync(file.fileno())
            atomic.sync_directory(marker.parent)

    threading.Thread(target=sync, name="sync marker").start()


def _tail(path: Path, size: int) -> str:
    """Return the last bytes of a file as text, or "" if it cannot be read."""
    try:
        if not path.stat().st_size:
            return ""  # the usual case, which avoids waiting for the disk
        with path.open("rb") as file:
            end = file.seek(0, os.SEEK_END)
            file.seek(max(0, end - size))
            return file.read(size).decode(errors="replace").strip("\n")
    except OSError:
        return ""
