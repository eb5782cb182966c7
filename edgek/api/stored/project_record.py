"""The format of the record of a Compose project's own files: one Secret in kube-system.

Its key `record` has a JSON object. The key `file-N` has the bytes of entry N of that object's
`files`. `compose/own_files.py` collects a record, and `admission/project_records.py` writes it.
"""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from edgek.api import records
from edgek.api.meta import ObjectKey
from edgek.util.classes import field, frozen

if TYPE_CHECKING:
    from edgek.api.document import Doc
    from edgek.api.meta import Object

# On a Namespace, in the apply that takes it over from Docker. Until then, it is on its claims.
ADOPTION = "edgek.dev/adoption"
# On a Namespace, while `edgek adopt` moves its project between Docker and edgek:
# the host, a space, and the arguments that finish the move.
MOVING = "edgek.dev/moving"
# On kube-system, while `edgek restore --kit` brings the projects back. It has the same form.
RESTORING = "edgek.dev/restoring"
# Beside RESTORING: the projects that wait for the choice of their backup, with spaces between them.
LEFT_OUT = "edgek.dev/restoring-without"
# Beside MOVING: the Unix time until which the command counts as running. The command renews it.
MOVING_UNTIL = "edgek.dev/moving-until"
VERSION = 1
NAMESPACE = "kube-system"
NO_PROFILE = "none chosen"  # As the option "profile", it only overrides COMPOSE_PROFILES.
NAME_PREFIX = "edgek-project-files-"
MARK = f"{records.PREFIX}project-files"  # No version lets a client write this annotation.
FILES_BYTES_MAX = 256 << 10  # of all files of one project
DATA_BYTES_MAX = 512 << 10  # of the Secret's data, in base64

# Why a file is left out.
TOO_LARGE = "TooLarge"
OUTSIDE = "OutsideFolder"
UNREADABLE = "Unreadable"
IN_OBJECT = "InObject"  # a `secrets` or `configs` file, which a Secret or ConfigMap already has


@frozen
class ProjectRecord:
    """What one apply read. Paths inside the project's folder are relative to that folder."""

    project: str  # its namespace
    folder: str  # without links; "" if it came from git or from a stream
    files: Mapping[str, bytes] = field(repr=False)
    left_out: Mapping[str, str]  # the reason for each path
    root_names: tuple[str, ...]  # the own files at the top of the folder, recorded or left out
    options: Mapping[str, tuple[str, ...]]  # by the name of the flag of `edgek apply`
    variables: Mapping[str, str] = field(repr=False)  # of the environment, if the files use them
    author: str = ""
    by_administrator: bool = False
    owner: str = ""  # the login, other than root, that owned the folder and all these files

    def trusted_folder(self) -> str:
        """Return the folder if an administrator has stated it, or else "". An editor can state any
        path, and it is usually one of the editor's own machine."""
        return self.folder if self.by_administrator else ""


def key_of(project: str) -> ObjectKey:
    return ObjectKey("Secret", NAMESPACE, NAME_PREFIX + project)


def is_record(key: ObjectKey) -> bool:
    """Return whether the key is reserved for the record of a project."""
    return key.kind == "Secret" and key.namespace == NAMESPACE and key.name.startswith(NAME_PREFIX)


def read(secret: Object | None) -> ProjectRecord | None:
    """Return the record in a Secret, or None unless an agent wrote it in this format."""
    if secret is None or MARK not in secret.metadata.annotations:
        return None
    try:
        record = decode(getattr(secret, "data", None))
    except ValueError:
        return None
    return record if key_of(record.project) == secret.key else None


def document(record: ProjectRecord) -> Doc:
    """Return the Secret that stores a record."""
    metadata = {
        "name": key_of(record.project).name,
        "namespace": NAMESPACE,
        "annotations": {MARK: record.project},
    }
    return {
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": metadata,
        "type": "Opaque",
        "data": encode(record),
    }


def encode(record: ProjectRecord) -> dict[str, str]:
    """Return a record as the data of a Secret. A command sends it to the agent in this form too."""
    paths = sorted(record.files)
    index = {
        "version": VERSION,
        "project": record.project,
        "folder": record.folder,
        "author": record.author,
        "byAdministrator": record.by_administrator,
        "files": paths,
        "leftOut": dict(record.left_out),
        "rootNames": record.root_names,
        "options": dict(record.options),
        "variables": dict(record.variables),
    }
    if record.owner:
        index["owner"] = record.owner
    data = {f"file-{number}": record.files[path] for number, path in enumerate(paths)}
    data["record"] = json.dumps(index, indent=1, sort_keys=True).encode() + b"\n"
    return {key: b64encode(value).decode() for key, value in data.items()}


def decode(data: Any) -> ProjectRecord:
    """Return the record in a Secret's data. Raises ValueError, which never quotes the data."""
    index = _read_index(data)
    if index.get("version") != VERSION:
        raise ValueError(f"the record's format is not version {VERSION}")
    try:
        record = _from_index(index, data)
    except KeyError as error:
        raise ValueError(f"the key `record` lacks the field `{error.args[0]}`") from None
    except AttributeError, TypeError:
        raise ValueError("the key `record` has a field of the wrong type") from None
    if not all(map(_is_inside, (*record.files, *record.root_names))):
        raise ValueError("the record has a path that is not inside the project's folder")
    return record


def _read_key(data: Any, key: str) -> bytes:
    """Return the bytes under one key of a Secret's data. Raises ValueError."""
    try:
        return b64decode(data[key], validate=True)
    except KeyError, TypeError, ValueError:
        raise ValueError(f"the key `{key}` is missing or is not base64") from None


def _read_index(data: Any) -> Doc:
    """Return the JSON object under the key `record`. Raises ValueError."""
    text = _read_key(data, "record")
    try:
        index = json.loads(text)
    except RecursionError, ValueError:
        index = None
    if not isinstance(index, dict):
        raise ValueError("the key `record` is not a JSON object")
    return index


def _from_index(index: Doc, data: Mapping[str, str]) -> ProjectRecord:
    """Build a record from its JSON object and its files, and check the type of each value."""
    files = {
        path: _read_key(data, f"file-{number}")
        for number, path in enumerate(_require_strings(index["files"]))
    }
    return ProjectRecord(
        project=_require_string(index["project"]),
        folder=_require_string(index["folder"]),
        files=files,
        left_out={path: _require_string(why) for path, why in index["leftOut"].items()},
        root_names=_require_strings(index["rootNames"]),
        options={flag: _require_strings(values) for flag, values in index["options"].items()},
        variables={name: _require_string(value) for name, value in index["variables"].items()},
        author=_require_string(index["author"]),
        by_administrator=index["byAdministrator"] is True,
        owner=_require_string(index.get("owner", "")),
    )


def _require_string(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError("expected a string")
    return value


def _require_strings(values: object) -> tuple[str, ...]:
    if not isinstance(values, list):
        raise TypeError("expected a list")
    return tuple(map(_require_string, values))


def _is_inside(path: str) -> bool:
    """Return whether a path is relative, normalized, and stays below its folder."""
    return "\0" not in path and not {"", ".", ".."} & set(path.split("/"))
