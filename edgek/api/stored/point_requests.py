"""The requests for a snapshot or a restore of a project, and the attempt that serves them.

Both are records (`records.py`) on the project's history, so they outlast a power cut and the
deletion of every workload. `projects/updates/leaders/project_leader.py` acts on them.
"""

from __future__ import annotations

from typing import Any

import orjson

from edgek.api import records
from edgek.api.kinds.restorepoint import ImageVersion, ProjectHistory
from edgek.api.stored import update_record
from edgek.util.classes import asdict, fields_dict, frozen

PREFIX = f"{records.PREFIX}request-"  # followed by the request's id, as is the next
CANCEL_PREFIX = f"{records.PREFIX}cancel-"
PROGRESS_PREFIX = f"{records.PREFIX}progress-"  # A node reports "NUMBER BYTES" under it.
DONE, REFUSED = "Done", "Refused"


@frozen(kw_only=True)
class PointRequest:
    """Asks to take a restore point, or to go back to one. The leader adds the outcome."""

    id: str
    purpose: str  # `groups.SNAPSHOT` or `groups.RESTORE`
    asked_at: float
    target: str = ""  # the point to go back to
    discards: bool = False  # The restore does not save the present.
    # A person has agreed to the restore at a prompt.
    is_confirmed: bool = False
    next_images: tuple[ImageVersion, ...] = ()  # the images that wait for the snapshot
    outcome: str = ""  # DONE or REFUSED, once it has ended
    point: str = ""  # the point that was taken; for a restore, the one that undoes it
    problem: str = ""  # why it was refused
    remedy: str = ""

    def annotations(self) -> dict[str, str | None]:
        return {PREFIX + self.id: orjson.dumps(asdict(self)).decode()}


def requests_of(history: ProjectHistory) -> list[PointRequest]:
    """Return the open requests and the last ones that have ended, oldest first."""
    texts = (text for key, text in history.metadata.annotations.items() if key.startswith(PREFIX))
    return sorted(map(_read, texts), key=lambda request: (request.asked_at, request.id))


def open_requests(history: ProjectHistory) -> list[PointRequest]:
    """Return the requests that have not ended, oldest first."""
    return [request for request in requests_of(history) if not request.outcome]


def is_cancelled(history: ProjectHistory, request: PointRequest) -> bool:
    """Return whether a person has withdrawn the request."""
    return CANCEL_PREFIX + request.id in history.metadata.annotations


def attempt_of(history: ProjectHistory) -> update_record.Update | None:
    """Return the record of the project's last attempt at a snapshot or a restore."""
    return update_record.merged(history.metadata.annotations)


def is_busy(history: ProjectHistory) -> bool:
    """Return whether the project has an open request or an open attempt."""
    attempt = attempt_of(history)
    return bool(attempt and attempt.is_open) or bool(open_requests(history))


def _read(text: str) -> PointRequest:
    """Decode a stored request, and ignore the fields of newer versions."""
    doc = {k: v for k, v in orjson.loads(text).items() if k in fields_dict(PointRequest)}
    doc["next_images"] = tuple(map(decode_image, doc["next_images"]))
    return PointRequest(**doc)


def decode_image(doc: dict[str, Any]) -> ImageVersion:
    """Return the ImageVersion for a JSON object, ignoring unknown fields."""
    known = ((k, v) for k, v in doc.items() if k in fields_dict(ImageVersion))
    fields: dict[str, Any] = {k: tuple(v) if isinstance(v, list) else v for k, v in known}
    return ImageVersion(**fields)
