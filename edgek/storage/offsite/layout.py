"""What edgek keeps in a restic repository. It is pure.

Every snapshot has the tags `edgek`, `cluster=ID`, `schedule=NAME` and `run=TOKEN`, and these
other tags and files:

    volume=NAME claim=NS/NAME origin=CLAIM_UID:EPOCH   /data, and /attributes.gz if any has some
    image=ID                                           /image.tar
    path=NODE:QUOTED_PATH [checked has=... lacks=...]  that path; see `api/saved_path.py`
    point part=ID... [partial] [extra]                 /cluster.jsonl: parts, CA and objects

A point in time is written after its parts. A snapshot that no point names is a draft, and may be
inconsistent. A volume or path without files also has the tag `empty`. A point that lacks a
consistent copy of some places has `gaps=COUNT`, and names them with `without=` or `inconsistent=`.
It is still complete, which means that it has all that its schedule asked for. An `extra` point
follows a rollback or a restore, and does not count towards `keep`. It has `restored=NS` for each
project that caused it, unless an older release has written it. A volume has the tag
`size=BYTES:USED` of `sizes.py`, and `many-files` if it has thousands, unless a release up to
2026.12.4 has saved it. It has `changing=QUOTED_PATH` for some of the files that a program outside
the containers changed during the freeze, which are saved as they were read. If the freeze had to
list all files, it has `unwatched=SECONDS:QUOTED_REASON`, with the length of that freeze.

A point is also a restore point of each project, unless an older release has written it:

    on a volume   instant=TOKEN    shared by the volumes of a project that one attempt has sent
                  versions=HASH    of what ran on them
                  draft=ID         the snapshot that is the next run's parent in its place
    on a point    project=NS       for each project of which it has all that was asked for

The point's first line then has "projects": a RestorePointSpec for each namespace.
"""

from __future__ import annotations

import json
import re
from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote

from edgek.api import parsed_texts
from edgek.api.document import Document

if TYPE_CHECKING:
    from edgek.api.kinds.restorepoint import RestorePointSpec

NO_REPOSITORY_CODE = 10  # The worker ends with it if there is no repository at the address.
REPOSITORY_CODES = {"Full": 11, "Unreachable": 12}  # It ends with these for such failures.
CONFINED = ("volume", "copy")  # These jobs of the worker need a mount namespace.
FORMAT = 1
OBJECTS, IMAGE, DATA = "cluster.jsonl", "image.tar", "data"
POINT, PARTIAL, EMPTY, EXTRA = "point", "partial", "empty", "extra"
RESTORED = "restored"
# On a claim that a restore has created: "UID TIME", its uid in the backup and when it was restored.
FORMER_CLAIM = "edgek.dev/restored-claim"
ATTRIBUTES = "attributes.gz"  # See `saved_attributes.py`.
MANY_FILES, CHANGING = "many-files", "changing"
NO_ROOM, UNVERIFIED = "NoRoom", "Unverified"  # reasons for which a restore fails on its own host
REASON = "Backup"  # of a project's RestorePointSpec
ID_CHARS = 8  # restic 0.14 reports no more of a new snapshot's id.
NAMED_MAX, NAME_CHARS_MAX = 50, 200  # of a point's gaps, since its tags are one argument


class Saved(NamedTuple):
    """A restic snapshot."""

    id: str
    time: float
    host: str
    tags: tuple[str, ...]

    def is_former_copy_of(self, annotations: Mapping[str, str]) -> bool:
        """Return whether it has a restored claim's data from before that restore. The cluster that
        made it may have gone on since, with other data."""
        uid, _, time = annotations.get(FORMER_CLAIM, "").partition(" ")
        is_earlier = time.isdecimal() and self.time <= float(time)
        return is_earlier and self.get("origin").startswith(f"{uid}:")

    def all(self, name: str) -> list[str]:
        """Return the values of all tags of the form `name=VALUE`."""
        return [tag.partition("=")[2] for tag in self.tags if tag.startswith(f"{name}=")]

    def get(self, name: str) -> str:
        """Return the value of the first tag of the form `name=VALUE`, or ""."""
        values = self.all(name)
        return values[0] if values else ""


class Point(NamedTuple):
    saved: Saved
    parts: tuple[Saved, ...]  # those that the repository has
    complete: bool

    def is_extra(self) -> bool:
        """Return whether it was made because a project's data had been reverted."""
        return EXTRA in self.saved.tags

    def has_named_parts(self) -> bool:
        """Return whether the repository has every snapshot that it names."""
        return len(self.parts) == len(self.saved.all("part"))

    def parts_in(self, namespace: str) -> list[Saved]:
        """Return the namespace's volumes, among them the retained ones of deleted claims."""
        return [part for part in self.parts if part.get("claim").partition("/")[0] == namespace]


class ProjectPoint(NamedTuple):
    """One project's part of a point in time."""

    point: Saved  # Its file has the objects.
    taken_at: float  # the instant; of the oldest part, if there are several instants
    parts: dict[str, Saved]  # by the claim's name. A part's `host` is the node that had the claim.
    is_whole: bool  # It has every volume of the project that the schedule asked for.
    is_one_instant: bool  # The parts of each host are of one instant, and fit the objects.

    def after_restore_of(self, project: str) -> tuple[str, ...]:
        """Return the projects whose restore started the backup, unless this is one of them."""
        restored = self.point.all(RESTORED)
        return () if project in restored else tuple(restored)

    def spans_hosts(self) -> bool:
        """Return whether the parts are from several hosts, each of which had its own instant."""
        return len({part.host for part in self.parts.values()}) > 1


def parse(listing: bytes) -> list[Saved]:
    """Return edgek's snapshots in the output of `restic snapshots --json`, oldest first."""
    snapshots = (
        Saved(
            snapshot["id"][:ID_CHARS],
            datetime.fromisoformat(snapshot["time"]).timestamp(),
            snapshot.get("hostname", ""),
            tuple(snapshot["tags"]),
        )
        for snapshot in json.loads(listing) or ()
        if "edgek" in (snapshot.get("tags") or ())
    )
    return sorted(snapshots, key=lambda snapshot: snapshot.time)


def new_id(output: bytes) -> str:
    """Return the snapshot's id in the output of `restic backup --json`."""
    return str(json.loads(output.splitlines()[-1])["snapshot_id"][:ID_CHARS])


def gap_tags(gaps: Sequence[tuple[str, bool]]) -> list[str]:
    """Return the tags that count and name the places of which a point has no consistent copy.

    Each gap is a place's title, and whether the point has its files as a path.
    """
    named = (
        f"{'inconsistent' if as_path else 'without'}="
        + quote(title, safe="/:", errors="replace")[:NAME_CHARS_MAX]
        for title, as_path in sorted(gaps, key=lambda gap: gap[1])[:NAMED_MAX]
    )
    return [f"gaps={len(gaps)}", *dict.fromkeys(named)] if gaps else []


def escaped(path: str) -> str:
    """Return the pattern with which restic matches exactly this path."""
    return re.sub(r"[\\*?[]", r"\\\g<0>", path)


def other_notes(about: Document, volumes: Collection[str]) -> list[str]:
    """Return an agent's warnings about the volumes of a backup, except those about `volumes`."""
    if "warningsByVolume" in about:
        return [note for name, note in about["warningsByVolume"].items() if name not in volumes]
    return [
        note
        for note in about["volumeWarnings"]
        if not any(parsed_texts.is_about_volume(note, name) for name in volumes)
    ]


def subject(group: str, item: Document) -> dict[str, str]:
    """Return the entry in `missingFacts` for an image, a volume or a path that a backup lacks."""
    if group == "images":
        return {"image": item["name"]}
    return {"namespace": item.get("namespace", "")}


def points(saved: Sequence[Saved]) -> list[Point]:
    """Return the points in time among the snapshots, each with its parts."""
    by_id = {snapshot.id: snapshot for snapshot in saved}
    all_points = []
    for point in (snapshot for snapshot in saved if POINT in snapshot.tags):
        named = point.all("part")
        parts = tuple(by_id[id_] for id_ in named if id_ in by_id)
        is_complete = len(parts) == len(named) and PARTIAL not in point.tags
        all_points.append(Point(point, parts, is_complete))
    return all_points


def project_points(
    saved: Sequence[Saved], namespace: str, bound: Mapping[str, Collection[str]] = {}
) -> list[ProjectPoint]:
    """Return the points that have something of a project, oldest first.

    The retained volume of a deleted claim is no part of the project. It has no instant, but neither
    has any volume in an older release's point. So such a part counts only if `bound`, which has the
    volumes that claims used by the point's id, names it."""
    found = []
    for point in points(saved):
        used = bound.get(point.saved.id, ())
        own = [p for p in point.parts_in(namespace) if p.get("instant") or p.get("volume") in used]
        is_named = namespace in point.saved.all("project")
        if not (own or is_named):
            continue
        tokens = {part.get("instant") for part in own}
        found.append(
            ProjectPoint(
                point=point.saved,
                taken_at=instant_of(own) if own else point.saved.time,
                parts={part.get("claim").partition("/")[2]: part for part in own},
                is_whole=point.complete or (is_named and point.has_named_parts()),
                is_one_instant=len(tokens) <= 1 and "" not in tokens,
            )
        )
    return found


def emptied(saved: Sequence[Saved], ids: Collection[str]) -> list[tuple[Saved, Saved, Saved]]:
    """Return each new snapshot among `ids` that is empty although its claim's last one was not,
    with that last one and its point. A claim that was created again is matched by its name."""
    earlier = [(part, point.saved) for point in points(saved) for part in point.parts]
    by_uid = {part.get("origin").partition(":")[0]: (part, point) for part, point in earlier}
    by_name = {part.get("claim"): (part, point) for part, point in earlier}
    found = []
    for part in (each for each in saved if each.id in ids and EMPTY in each.tags):
        uid = part.get("origin").partition(":")[0]
        last = by_uid.get(uid) or by_name.get(part.get("claim"))
        if uid and last and EMPTY not in last[0].tags:
            found.append((part, *last))
    return found


def instant_of(parts: Sequence[Saved]) -> float:
    """Return the earliest time after which writes may be missing from a project's parts.

    A part may be older than the others of its instant, if its files have not changed since."""
    instants = dict[tuple[str, str], float]()
    for part in parts:
        key = part.host, part.get("instant") or part.id
        instants[key] = max(part.time, instants.get(key, 0.0))
    return min(instants.values())


def projects_of(about: Document) -> dict[str, RestorePointSpec]:
    """Return each project's restore point from the first line of a point's file. A point of an
    older release has none."""
    from edgek.api.codec import structure_lenient  # The worker has only the standard library.
    from edgek.api.kinds.restorepoint import RestorePoint

    specs = {}
    for namespace, spec in about.get("projects", {}).items():
        point = structure_lenient({"kind": RestorePoint.KIND, "spec": spec})
        assert isinstance(point, RestorePoint)
        specs[namespace] = point.spec
    return specs
