"""Says which lines of a project's Compose and env files differ from those of a restore point.

Any value may be a secret, so it shows only line numbers, keys and the names of images.
"""

from __future__ import annotations

import os
import re
from collections import ChainMap, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from difflib import SequenceMatcher
from itertools import zip_longest
from pathlib import Path
from typing import TYPE_CHECKING

from edgek.api.answers.projects import Point, WorkloadImage
from edgek.client import destination
from edgek.client.failure import tolerating
from edgek.client.http import Client
from edgek.util.safe_text import decoded

if TYPE_CHECKING:
    from edgek.projects.project import Project

FILE_BYTES_MAX = 1 << 20
_IMAGE = re.compile(r"""\s*image:\s*["']?([^\s"']+)""")
_KEY = re.compile(r"\s*([\w.-]+):(?:\s|$)|\s*- [\"']?([A-Z_][A-Z0-9_]*)=[^=]")


def read_text(path: Path) -> str | None:
    """Return the text of a regular file, or None. It follows no link, which a pod may have made."""
    with suppress(OSError):
        if path.is_file() and path.resolve() == path:
            with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
                return text_of(file.read(FILE_BYTES_MAX))
    return None


def differences(client: Client, project: str, point: Point) -> list[str]:
    """Describe each line of the project's files that differs from the point.

    Only images are compared if the point has no files, or the client is no administrator."""
    from edgek.client.routes import project_objects
    from edgek.projects.updates.records import saved_files

    present = project_objects.named(client, project)
    saved = None
    texts = {}
    applied = []
    with tolerating("Forbidden"):
        applied = list(_applied_images(present))
        texts = _present_texts(present)
        saved = saved_files.read(project, point["name"], present.snapshot)
    if saved is None or not texts:
        return list(changed_images(applied, point["versions"], texts))
    lines = list[str]()
    for name in sorted(saved.files.keys() | texts.keys()):
        if name not in saved.files:
            lines.append(f"{name}: the point does not have this file")
        elif name not in texts:
            lines.append(f"{name}: the project no longer uses this file")
        else:
            lines += compare(name, text_of(saved.files[name]), texts[name])
    return lines


def missing(client: Client, project: str, point: Point) -> list[str]:
    """Return the paths of the point's files that the project uses, and that this machine lacks."""
    from edgek.client.routes import project_objects
    from edgek.projects.updates.records import saved_files

    present = project_objects.named(client, project)
    record = saved = None
    with tolerating("Forbidden"):
        record = present.own_files()
        saved = saved_files.read(project, point["name"], present.snapshot)
    if not (saved and record and record.folder and record.by_administrator) or destination.remote():
        return []
    return absent(record.folder, record.files.keys() & saved.files.keys())


def absent(folder: str, names: Iterable[str]) -> list[str]:
    """Return the paths of the files that a folder lacks, or none if it cannot be entered."""
    if not os.access(folder, os.X_OK):
        return []
    paths = (os.path.normpath(os.path.join(folder, name)) for name in sorted(names))
    return [path for path in paths if not os.path.lexists(path)]


def _present_texts(project: Project) -> dict[str, str]:
    """Return the project's files by name, from this machine or else as they were last applied."""
    record = project.own_files()
    if record is None:
        return {}
    reads_disk = record.folder and record.by_administrator and not destination.remote()
    texts = {}
    for name, content in record.files.items():
        text = read_text(Path(record.folder, name)) if reads_disk else None
        texts[name] = text_of(content) if text is None else text
    return texts


def _applied_images(project: Project) -> Iterator[WorkloadImage]:
    """Yield the images in the workloads' specs, in the form of a point's versions."""
    from edgek.projects.project import updatable

    for workload in updatable(project.snapshot, project.name):
        title = f"{workload.KIND.lower()}/{workload.key.name}"
        for container in workload.template().spec.containers:
            yield {"workload": title, "image": container.image or "", "version": "", "digest": ""}


def changed_images(
    applied: Sequence[WorkloadImage], saved: Sequence[WorkloadImage], texts: Mapping[str, str]
) -> Iterator[str]:
    """Describe each applied image that differs from the point's, at its line if a file has it."""
    places = defaultdict[str, list[str]](list)
    for name, text in texts.items():
        for number, line in enumerate(text.splitlines(), 1):
            if match := _IMAGE.match(line):
                places[match[1]].append(f"{name}:{number}")
    for version in applied:
        image = version["image"]
        earlier = [old["image"] for old in saved if old["workload"] == version["workload"]]
        if earlier and image not in earlier:
            place = places[image][0] if len(places[image]) == 1 else version["workload"]
            yield f"{place}: image is {image}, and was {' or '.join(earlier)}"


def compare(name: str, saved: str, present: str) -> list[str]:
    """Describe how a file's present text differs from its text in the point."""
    if name.endswith((".yaml", ".yml")):
        return list(_changed_lines(name, saved, present, names_keys=True))
    changed = _changed_variables(name, saved, present)
    if changed is None:
        return list(_changed_lines(name, saved, present, names_keys=False))
    return changed


def _changed_variables(name: str, saved: str, present: str) -> list[str] | None:
    """Name the variables that differ, or return None if either text is no valid env file."""
    from edgek.errors import Invalid
    from edgek.projects.compose.reading.values import Report
    from edgek.projects.compose.reading.variables import read_env

    report = Report()
    try:
        old = read_env(saved, name, ChainMap(), report)
        new = read_env(present, name, ChainMap(), report)
        report.check()
    except Invalid:
        return None
    lines = []
    for variable, value in new.items():
        if variable not in old:
            lines.append(f"{name}:{value.spot[0]}: {variable} is new")
        elif old[variable].data != value.data:
            lines.append(f"{name}:{value.spot[0]}: {variable} differs")
    return lines + [f"{name}: {variable} was removed" for variable in old if variable not in new]


def _changed_lines(name: str, saved: str, present: str, *, names_keys: bool) -> Iterator[str]:
    old = saved.splitlines()
    new = present.splitlines()
    matcher = SequenceMatcher(None, old, new)
    for _, old_start, old_end, new_start, new_end in matcher.get_opcodes():
        pairs = zip_longest(old[old_start:old_end], new[new_start:new_end], fillvalue="")
        for index, (before, after) in enumerate(pairs, new_start):
            if before != after and not (_is_remark(before) and _is_remark(after)):
                change = _change(before, after) if names_keys else "this line differs"
                yield f"{name}:{min(index, new_end) + 1}: {change}"


def _change(before: str, after: str) -> str:
    """Describe the change of one line of a Compose file."""
    old_image = _IMAGE.match(before)
    new_image = _IMAGE.match(after)
    if old_image and new_image and old_image[1] != new_image[1]:
        return f"image is {new_image[1]}, and was {old_image[1]}"
    if _is_remark(after):
        return f"{_key(before) or 'a line'} was removed"
    return f"{_key(after) or 'this line'} {'is new' if _is_remark(before) else 'differs'}"


def _key(line: str) -> str:
    match = _KEY.match(line)
    return "".join(match.groups("")) if match else ""


def _is_remark(line: str) -> bool:
    """Return whether a line is empty or a comment."""
    return line.lstrip()[:1] in ("", "#")


def text_of(content: bytes) -> str:
    """Return a project's file as text that differs wherever its line ends do."""
    return decoded(content, "replace", verbatim=True)
