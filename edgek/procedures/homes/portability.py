"""Loads a project at its old path and at a new one, and compares what its services mount.

If they differ, `edgek compose up` would start on an empty folder, or on data that stayed behind.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import NamedTuple

from edgek.api.stored.project_record import ProjectRecord
from edgek.errors import FieldError, Invalid
from edgek.projects.compose import home_files
from edgek.projects.compose.project import Project
from edgek.storage.backup.folders import moved

_PLACEHOLDER = re.compile(r"/<(unset|unrecorded) (\w+)>")  # as in `reading/variables.py`


class Obstacle(NamedTuple):
    problem: str
    remedy: str
    is_certain: bool = True  # If not, the mounts are unknown.

    def warning(self, project: str) -> str:
        return f"Warning: {self.problem}. Before you next apply {project}, {self.remedy}."


def obstacles(
    record: ProjectRecord,
    moves: Mapping[str, str],
    has_followed: Callable[[str], bool] = lambda path: False,
) -> Iterator[Obstacle]:
    """Yield why the files would mean other data once each folder of `moves` is at its new path.

    `has_followed` says whether a person has moved a path outside those folders too."""
    old, new = record.folder, moved(record.folder, moves)
    if old == new or not (record.files or record.left_out):
        return
    try:
        before, after = _mounts(record, old), _mounts(record, new)
    except Invalid as error:
        first = error.errors[0]
        problem = f"the mounts at {new} cannot be known: {_place(first, old, new)}: {first.message}"
        yield Obstacle(problem, first.hint or "correct that", is_certain=False)
        return
    for key, at in before.items():
        path, then = at.message, after.get(key, at).message
        real = os.path.realpath(path)  # A link may lead into the folder.
        data = moved(real if moved(path, moves) == path and _is_in(real, old) else path, moves)
        if then == data or (data == path and has_followed(then)):
            continue
        fact = f"names the old path {path}" if then == path else f"would then mean {then}"
        right = f"./{os.path.relpath(data, new)}" if _is_in(data, new) else data
        yield Obstacle(f"{_place(at, old)} {fact}", f"write it as {right}")


def _mounts(record: ProjectRecord, folder: str) -> dict[str, FieldError]:
    """Return the place of each mounted host path, with that path as its message. Raises Invalid."""
    every, paths = _of_profiles(record, folder, ())
    inactive = paths
    with suppress(Invalid):  # An inactive profile that cannot start has no data.
        every, inactive = _of_profiles(record, folder, ["*"])
    mounts = {}
    for key, path in (inactive | paths).items():
        if not (unknown := _PLACEHOLDER.search(path)):
            mounts[key] = every.error(key, path)
        elif unknown[1] == "unrecorded":
            message = f"the variable {unknown[2]} may come from an env file that is not recorded"
            hint = "write the path without it, or keep that as an ordinary file in the folder"
            raise Invalid("read mounts", (every.error(key, message, hint),))
        elif key in paths:
            message = f"the variable {unknown[2]} is not set"
            raise Invalid("read mounts", (every.error(key, message, "set it in .env"),))
    return mounts


def _of_profiles(
    record: ProjectRecord, folder: str, profiles: Sequence[str]
) -> tuple[Project, dict[str, str]]:
    project = home_files.load(record, folder, home_files.name_of(record), profiles)
    paths = {}
    for name, service in project.doc["services"].items():
        for index, mount in enumerate(service.get("volumes", ())):
            if mount["type"] == "bind":
                paths[f"services.{name}.volumes[{index}]"] = mount["source"]
    for name, volume in project.doc["volumes"].items():
        if "bind" in (options := volume.get("driver_opts", {})).get("o", ""):
            paths[f"volumes.{name}.driver_opts.device"] = options.get("device", "")
    for section in ("secrets", "configs"):
        named = project.doc[section].items()
        paths |= {f"{section}.{name}.file": it["file"] for name, it in named if "file" in it}
    return project, {key: project.path(path) for key, path in paths.items()}


def _is_in(path: str, folder: str) -> bool:
    return PurePosixPath(path).is_relative_to(folder)


def _place(at: FieldError, *folders: str) -> str:
    names = (os.path.relpath(at.file, top) for top in folders if _is_in(at.file, top))
    name = next(names, at.file)
    return f"line {at.line} of {name}" if at.line else name
