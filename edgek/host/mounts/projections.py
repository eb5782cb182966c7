"""Writes ConfigMaps and Secrets as directories of files that are updated atomically.

`project` maps an object's data and `items` to files. `write_projection` writes them in the same
layout as Kubernetes' AtomicWriter:

    dir/..t8z1k2/app.conf     the files of one version, written completely before they are seen
    dir/..data -> ..t8z1k2    swapped by rename(2): a reader sees the old version or the new
    dir/app.conf -> ..data/app.conf

A crash leaves one complete version, and the next call finishes the work. Nothing is synced to disk:
after a power cut the contents are compared and rewritten before a container starts.
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from edgek.api.volume import KeyToPath
from edgek.errors import ConfigError
from edgek.util.classes import frozen

PROJECTION_BYTES_MAX = 1 << 20  # as Kubernetes bounds a ConfigMap or Secret; secrets cost memory
PROJECTION_FILES_MAX = 4096  # each costs an inode and a symlink
PATH_DEPTH_MAX = 16  # components of one item's path
DEFAULT_MODE = 0o644

_KEY = re.compile(r"[-._a-zA-Z0-9]{1,253}")
_DATA = "..data"


@frozen
class ProjectedFile:
    data: bytes
    mode: int


def project(
    data: Mapping[str, bytes],
    items: tuple[KeyToPath, ...],
    default_mode: int | None,
    *,
    optional: bool,
    what: str,
) -> dict[str, ProjectedFile]:
    """Relative path -> file, sorted by path. Without `items` every key is a file of its name;
    with them, only those keys, at their paths. `what` names the object in errors
    ('ConfigMap shop/settings').

    Raises ConfigError: a key is not there (unless `optional`), a name would leave the directory
    or hide another, or a limit is passed.
    """
    mode = DEFAULT_MODE if default_mode is None else default_mode
    files: dict[str, ProjectedFile] = {}
    for item in items or tuple(KeyToPath(key=key, path=key) for key in data):
        if item.key not in data:
            if optional:
                continue
            raise ConfigError(f"{what} references non-existent key: {item.key}").with_facts(
                cause="MissingItem"
            )
        if not items:
            _check_key(item.key, what)
        files[_checked_path(item.path, what)] = ProjectedFile(
            data[item.key], (mode if item.mode is None else item.mode) & 0o777
        )
    return _checked(files, what)


def merge(parts: Iterable[Mapping[str, ProjectedFile]], what: str) -> dict[str, ProjectedFile]:
    """Merge projections. The last file for a path wins. Raises ConfigError like `project`."""
    files: dict[str, ProjectedFile] = {}
    for part in parts:
        files |= part
    return _checked(files, what)


def write_projection(
    target: Path,
    files: Mapping[str, ProjectedFile],
    give: Callable[[Path], None] = lambda version: None,
) -> bool:
    """Make the existing directory `target` show exactly `files`; True when the content changed.
    `give` changes the owner of a new version before it is seen.

    Raises OSError when the disk refuses; then the old content still shows.
    """
    current = _current_version(target)
    changed = current is None or _read_version(target / current) != dict(files)
    if changed:
        fresh = Path(tempfile.mkdtemp(prefix="..", dir=target))
        try:
            _write_version(fresh, files)
            give(fresh)
            _swap_link(target / _DATA, fresh.name)
        except BaseException:
            shutil.rmtree(fresh, ignore_errors=True)
            raise
        current = fresh.name
    shown = {path.split("/", 1)[0] for path in files}
    for name in shown:
        _swap_link(target / name, f"{_DATA}/{name}")
    _remove_others(target, shown | {_DATA, current or ""})
    return changed


def _check_key(key: str, what: str) -> None:
    if not _KEY.fullmatch(key) or key == "." or key.startswith(".."):
        raise ConfigError(
            f"{what}: key {key!r} cannot be a file name",
            hint="keys hold letters, digits, '-', '_' and '.', and do not start with '..'",
        )


def _checked_path(path: str, what: str) -> str:
    parts = path.split("/")
    if (
        "\0" in path
        or len(parts) > PATH_DEPTH_MAX
        or any(p in ("", ".", "..") or len(os.fsencode(p)) > 255 for p in parts)
        or parts[0].startswith("..")
    ):
        raise ConfigError(
            f"{what}: path {path!r} must be relative and stay inside the volume",
            hint="no leading '/', no '.' or '..' components, none starting with '..'",
        )
    return path


def _checked(files: Mapping[str, ProjectedFile], what: str) -> dict[str, ProjectedFile]:
    """Check the limits and that no path lies below a file. Return the files sorted by path."""
    _check_limits(files, what)
    for path in files:
        for parent in Path(path).parents[:-1]:
            if str(parent) in files:
                raise ConfigError(f"{what}: path {path} lies below the file {parent}")
    return dict(sorted(files.items()))


def _check_limits(files: Mapping[str, ProjectedFile], what: str) -> None:
    if len(files) > PROJECTION_FILES_MAX:
        raise ConfigError(f"{what}: {len(files)} files; the limit is {PROJECTION_FILES_MAX}")
    size = sum(len(f.data) for f in files.values())
    if size > PROJECTION_BYTES_MAX:
        raise ConfigError(f"{what}: {size} bytes; the limit is {PROJECTION_BYTES_MAX}")


def _current_version(target: Path) -> str | None:
    try:
        name = os.readlink(target / _DATA)
    except OSError:
        return None
    return name if name.startswith("..") and "/" not in name and name != ".." else None


def _read_version(version: Path) -> dict[str, ProjectedFile] | None:
    """None when it is gone or is not what we would have written (a power cut took files)."""
    found: dict[str, ProjectedFile] = {}
    try:
        for folder, _, names in os.walk(version, onerror=_raise):
            for name in names:
                path = Path(folder, name)
                with path.open("rb") as file:
                    data = file.read(PROJECTION_BYTES_MAX + 1)
                    mode = os.fstat(file.fileno()).st_mode & 0o777
                found[str(path.relative_to(version))] = ProjectedFile(data, mode)
    except OSError:
        return None
    return dict(sorted(found.items()))


def _raise(error: OSError) -> None:
    raise error


def _write_version(version: Path, files: Mapping[str, ProjectedFile]) -> None:
    for path, file in files.items():
        place = version / path
        for parent in reversed(place.relative_to(version).parents[:-1]):
            (version / parent).mkdir(exist_ok=True)
            (version / parent).chmod(0o755)
        fd = os.open(place, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        with open(fd, "wb") as out:
            out.write(file.data)
            os.fchmod(out.fileno(), file.mode)
    version.chmod(0o755)


def _swap_link(link: Path, to: str) -> None:
    """Make `link` a symlink to `to`, atomically, whatever stood there (but never a directory)."""
    try:
        if os.readlink(link) == to:
            return
    except OSError:
        pass  # not there, or no symlink: replaced below
    temporary = link.with_name(f"..link-{link.name}"[:250])
    temporary.unlink(missing_ok=True)
    temporary.symlink_to(to)
    temporary.rename(link)


def _remove_others(target: Path, keep: set[str]) -> None:
    for entry in os.scandir(target):
        if entry.name in keep:
            continue
        if entry.is_dir(follow_symlinks=False):
            shutil.rmtree(entry.path)
        else:
            os.unlink(entry.path)
