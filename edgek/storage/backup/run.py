"""Chooses what a run of a BackupSchedule saves, and describes the resulting point in time."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from attrs import asdict

from edgek.api.core import Node
from edgek.api.kinds.backupschedule import BackupPath, BackupSchedule
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.saved_path import SavedPath
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.storage import places
from edgek.errors import EdgekError
from edgek.storage.backup import projects
from edgek.storage.backup.context import Job
from edgek.storage.offsite import layout
from edgek.storage.offsite.layout import Saved

GAPS_MAX = 10  # warnings about places without a consistent copy


class Source(NamedTuple):
    """A volume, a path or an image that a run saves as one snapshot."""

    group: str  # its list in the point's first line
    item: Document
    title: str
    tags: tuple[str, ...]  # The first is its own. A volume's successor shares the second.
    job: Job
    project: str = ""  # of a volume that a claim uses

    def unit(self) -> str:
        """Return a name that is shared by the sources that must be saved together."""
        return self.project or self.tags[0]

    def problem(self, error: EdgekError | str) -> str:
        """Return the message that this source could not be saved."""
        return f"{self.title} on node {self.item['node']}: {error}"


class Run:
    """The objects and sources of one attempt. In the methods, `ids` are snapshots by a source's
    first tag, and `missing` is the result of the method of that name."""

    def __init__(
        self, schedule: BackupSchedule, contents: Sequence[Document], snapshot: Snapshot
    ) -> None:
        self._schedule = schedule
        self._about, self._keys, *self._docs = contents
        self._gaps = places.gaps_of(schedule, snapshot)
        self._lacks = dict[str, tuple[str, ...]]()  # the places that a path lacks, by its tag
        self._own = f"cluster={self._about['header']['cluster']}", f"schedule={schedule.key.name}"
        self.tags = ("edgek", *self._own, f"run={os.urandom(6).hex()}")
        self.sources = list(_sources(schedule, self._about, self._docs))
        self.awaited_images = _awaited_images(self._about["missingFacts"], snapshot)
        self._objects, self._unreadable = projects.decode_objects(self._docs)
        with_data = sorted({source.project for source in self.sources} - {""})
        self.versions = {name: projects.versions_id(name, self._objects) for name in with_data}
        asked = schedule.spec.namespaces
        others = (name for name in projects.names(self._objects) if not asked or name in asked)
        self._projects = sorted({*with_data, *others})  # of which the point is a restore point

    def own(self, saved: Sequence[Saved]) -> list[Saved]:
        """Return the snapshots of this cluster and schedule."""
        return [each for each in saved if set(self._own) <= set(each.tags)]

    def note_paths(self, parts: Sequence[Saved]) -> None:
        """Correct the gaps by what the new snapshots of the paths say of themselves."""
        saved = [SavedPath.from_tags(part.tags) for part in parts if part.get("path")]
        self._lacks = {each.tags()[0]: each.lacks for each in saved}
        paths = [
            each._replace(lacks=self._lacks.get(each.tags()[0], each.lacks))
            for each in places.next_paths(self._schedule)
        ]
        self._gaps = [(place, place.is_within(paths)) for place, _ in self._gaps]

    def wanted(self) -> set[str]:
        """Return the tag of each thing to be saved, even of an image that is out of reach."""
        names = {facts.get("image") for facts in self._about["missingFacts"].values()}
        images = (doc["spec"] for doc in self._docs if doc["kind"] == "Image")
        tags = {f"image={image['id']}" for image in images if image["name"] in names}
        return tags.union(source.tags[0] for source in self.sources)

    def missing(self, errors: Mapping[str, EdgekError]) -> dict[str, Document]:
        """Return a sentence and its facts for everything that this backup lacks."""
        facts: dict[str, Document] = self._about["missingFacts"] | _absent(
            self._schedule, self._docs
        )
        for source in self.sources:
            if error := errors.get(source.tags[0]):
                facts[source.problem(error)] = layout.subject(source.group, source.item)
        return facts

    def marks(self, ids: Mapping[str, str], missing: Mapping[str, Document]) -> list[str]:
        """Return the restic tags of the backup as a whole, without those that all parts have."""
        marks = [layout.POINT, *(f"part={id_}" for id_ in ids.values())]
        if missing:
            marks.append(layout.PARTIAL)
        marks += layout.gap_tags([(place.title(), as_path) for place, as_path in self._gaps])
        partial = {facts.get("namespace") for facts in missing.values()}
        return marks + [f"project={name}" for name in self._projects if name not in partial]

    def lines(
        self, ids: Mapping[str, str], missing: Mapping[str, Document], saved: Sequence[Saved]
    ) -> list[Document]:
        """Return the lines of the backup's `cluster.jsonl`. `saved` has the projects' parts too."""
        parts: dict[str, list[Document]] = {"volumes": [], "paths": [], "images": []}
        for source in self.sources:
            if id_ := ids.get(source.tags[0]):
                item = {**source.item, "snapshot": id_}
                if lacks := self._lacks.get(source.tags[0]):
                    item["lacks"] = list(lacks)
                parts[source.group].append(item)
        header = {**self._about["header"], "format": layout.FORMAT, "withVolumes": True}
        first = {"header": header, **parts, "missing": list(missing), "missingFacts": missing}
        if self._projects:
            by_id = {each.id: each for each in saved}
            sent = {name: by_id[id_] for name, id_ in ids.items() if id_ in by_id}
            first["projects"] = {name: self._point_spec(name, sent) for name in self._projects}
        return [first, self._keys, *self._docs]

    def _point_spec(self, project: str, sent: Mapping[str, Saved]) -> Document:
        """Return the project's restore point."""
        own = [source for source in self.sources if source.project == project]
        lacks = [place.name for place, _ in self._gaps if place.namespace == project]
        lacks += (source.item["claim"] for source in own if source.tags[0] not in sent)
        parts = [sent[source.tags[0]] for source in own if source.tags[0] in sent]
        taken_at = times.to_epoch(times.parse(self._about["header"]["created"]))
        return projects.point_spec(project, parts, lacks, self._objects, taken_at)

    def warnings(self) -> list[str]:
        """Return warnings about what the point omits although it counts as complete."""
        schedule = self._schedule
        warnings = [places.lack(schedule, *gap) for gap in self._gaps[:GAPS_MAX]]
        if more := len(self._gaps[GAPS_MAX:]):
            warnings.append(f"{more} more have no consistent copy; see `edgek data -A`")
        warned_of = {place.volume for place, _ in self._gaps}
        warnings += self._unreadable
        warnings += (*self._about["warnings"], *layout.other_notes(self._about, warned_of))
        if schedule.spec.selector is not None and not _claims(schedule, self._docs):
            warnings.insert(0, "no claim matches spec.selector")
        return warnings


def path_tag(path: BackupPath) -> str:
    """Return the tag of a listed path's snapshots."""
    return SavedPath(node=path.node, path=path.path).tags()[0]


def _awaited_images(missing: Mapping[str, Document], snapshot: Snapshot) -> dict[str, set[str]]:
    """Return the sentence about each missing image that absent part-time hosts have, with those."""
    absent = part_time.absent(snapshot)
    awaited = dict[str, set[str]]()
    for node in (node for node in snapshot.list(Node) if node.key.name in absent):
        names = {name for image in node.status.images for name in image.names}
        for sentence, facts in missing.items():
            if facts.get("image") in names:
                awaited.setdefault(sentence, set()).add(node.key.name)
    return awaited


def _claims(schedule: BackupSchedule, docs: Sequence[Document]) -> dict[str, Document]:
    """Return the selected claims by their volumes' names."""
    return {
        doc["spec"].get("volumeName", ""): doc["metadata"]
        for doc in docs
        if doc["kind"] == PersistentVolumeClaim.KIND and _selects(schedule, doc["metadata"])
    }


def _selects(schedule: BackupSchedule, meta: Document) -> bool:
    """Return whether the schedule covers a claim with this namespace and these labels."""
    return places.selects(schedule, meta["namespace"], meta.get("labels", {}))


def _absent(schedule: BackupSchedule, docs: Sequence[Document]) -> dict[str, Document]:
    """Return a problem and its facts for each selected namespace or claim's volume that is gone."""
    problems = dict[str, Document]()
    known = {(doc["kind"], doc["metadata"]["name"]) for doc in docs}
    for name in schedule.spec.namespaces:
        if ("Namespace", name) not in known:
            problems[f"the namespace {name} of spec.namespaces does not exist"] = {}
    for volume, meta in _claims(schedule, docs).items():
        if volume and ("PersistentVolume", volume) not in known:
            problem = f"claim {meta['namespace']}/{meta['name']}: its volume {volume} is lost"
            problems[problem] = {"namespace": meta["namespace"]}
    return problems


def _sources(
    schedule: BackupSchedule, about: Document, docs: Sequence[Document]
) -> Iterator[Source]:
    """Yield the volumes, paths and images that the schedule saves.

    Volumes come first, so that their data is as close as possible to the objects in time."""
    claims = _claims(schedule, docs)
    used = {d["spec"].get("volumeName") for d in docs if d["kind"] == PersistentVolumeClaim.KIND}
    for item in about["volumes"]:
        name = item["name"]
        claim = f"{item['namespace']}/{item['claim']}"
        if "folder" in item and not schedule.saves_folders():
            continue
        if name in claims or (name not in used and _selects(schedule, item)):  # or it is retained
            tags = f"volume={name}", f"claim={claim}"
            project = item["namespace"] if name in claims else ""
            yield Source("volumes", item, f"claim {claim}", tags, Job(volume=name), project)
    for each in schedule.spec.paths:
        tag = path_tag(each)
        yield Source("paths", asdict(each), f"path {each.path}", (tag,), Job(path=each.path))
    for item in about["images"]:
        tag = f"image={item['id']}"
        title = f"image {item['name']}"
        yield Source("images", item, title, (tag,), Job(image=item["id"]))
