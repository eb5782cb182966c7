"""Reads a source in a child process, so that a large or slow one cannot harm the agent."""

from __future__ import annotations

import os
import pickle
import posixpath
import signal
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import trio

from edgek import LOCATION
from edgek.api.manifest import Manifest
from edgek.api.stored.project_record import ProjectRecord
from edgek.errors import FieldError
from edgek.projects.compose.host import unknown_volumes_warning
from edgek.sources.cluster import SourceCluster

TIME_LIMIT_S = 120
_START = "import sys; sys.path[:] = sys.argv[1:]; from edgek.sources.child import main; main()"
_TURN = trio.lowlevel.RunVar[trio.Lock]("sources")


class Built(NamedTuple):
    """With `errors`, there are no `manifests`. Files are named relative to the root."""

    manifests: tuple[Manifest, ...] = ()
    errors: tuple[FieldError, ...] = ()
    warnings: tuple[FieldError, ...] = ()
    inputs: Mapping[str, tuple[int, ...]] = {}  # as `Tree.inputs`
    units: Mapping[str, list[str]] = {}  # what was read of a tree, with a kustomization's parts
    images: Mapping[str, bool] = {}  # those whose VOLUMEs matter, and whether each may be pulled
    records: tuple[ProjectRecord, ...] = ()  # of its Compose projects' own files
    definitions: tuple[str, ...] = ()  # the absolute paths of the files of `Inputs.definition`
    routed: tuple[str, ...] = ()  # those of `images` whose EXPOSE matters
    missing: tuple[str, ...] = ()  # those of `images` that may be pulled, and are not on this host


def file_of(manifest: Manifest) -> str:
    return getattr(manifest.place.spot, "file", "")


async def build(
    root: Path,
    path: str = ".",
    *,
    name: str,
    namespace: str = "default",
    bytes_max: int,
    recursive: bool = True,
    variables: Mapping[str, str] | None = None,
    node: str = "",
    cluster: SourceCluster | None = None,
    pulls: bool = True,
) -> Built:
    """Reads a file or a tree, and nothing outside `root`. An empty result is an error.

    `name` is the default name of a Compose project in `root` itself. Without `recursive`, a folder
    must be a kustomization or a Compose project, and only that is read. Without `pulls`, the caller
    pulls the `missing` images and reads the source again."""
    path = posixpath.normpath(path)
    options = {"default_name": name, "variables": dict(variables or {}), "node": node}
    question = [
        os.path.join(os.getcwd(), root),
        path,
        options,
        namespace,
        bytes_max,
        recursive,
        TIME_LIMIT_S,
    ]
    request = pickle.dumps(question)
    if cluster is None:
        return await _ask_child(path, request + pickle.dumps((None, {}, {})))
    built = await _ask_child(path, request + pickle.dumps((await cluster.survey(), {}, {})))
    if built.errors and not built.routed:  # A router may only lack its image's port.
        return built
    wanted = [image for image, may_pull in built.images.items() if may_pull]
    if pulls:
        await cluster.pull(wanted)
    volumes = await cluster.image_volumes(built.images)
    ports = await cluster.image_ports(built.routed)
    if any(volumes.values()) or ports:
        known = await cluster.survey(), volumes, ports
        built = await _ask_child(path, request + pickle.dumps(known))
    if (built.errors and ports.keys() >= {*built.routed}) or cluster.images is None:
        return built
    missing = tuple(image for image in wanted if image not in volumes)
    warnings = (*built.warnings, *map(unknown_volumes_warning, missing))
    return built._replace(warnings=warnings, missing=missing)


async def _ask_child(path: str, request: bytes) -> Built:
    """Run the child process once, and return its answer or the reason why it gave none."""
    paths = [entry for entry in sys.path if entry not in ("", os.getcwd())]
    turn = _TURN.get(trio.Lock())
    _TURN.set(turn)
    cause = f"it takes more than {TIME_LIMIT_S} s"
    async with turn:
        with trio.move_on_after(TIME_LIMIT_S):
            try:
                done = await trio.run_process(
                    [sys.executable, "-P", "-c", _START, *paths, LOCATION],
                    stdin=request,
                    capture_stdout=True,
                    capture_stderr=True,
                    env={"PATH": os.environ.get("PATH", os.defpath), "PYTHONUTF8": "1"},
                    cwd="/",
                    check=False,
                    start_new_session=True,
                    deliver_cancel=_kill,
                )
            except OSError as error:
                cause = f"start a process: {error.strerror}"
            else:
                if done.returncode == 0:
                    return Built(*await trio.to_thread.run_sync(pickle.loads, done.stdout))
                # Only the exception's name: its text may quote a Secret.
                last = done.stderr.strip().rpartition(b"\n")[2].partition(b":")[0].decode("latin1")
                cause = f"its process ended with {last or f'code {done.returncode}'}"
                cause = "it needs too much memory" if last == "MemoryError" else cause
    return Built(errors=(FieldError("", f"{path}: cannot be read: {cause}"),))


async def _kill(child: trio.Process) -> None:
    with suppress(ProcessLookupError):
        os.killpg(child.pid, signal.SIGKILL)  # with kustomize
