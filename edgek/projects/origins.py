"""Finds the file that an object comes from, and makes the steps that change the object name it.

A change to the stored object would last only until the file is applied again. The functions are
pure, and read the records that `edgek.sources.filedrop.records` describes.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator

from edgek.api.core import ConfigMap
from edgek.api.meta import ObjectKey
from edgek.api.remedies.steps import Command, Step, Steps, remedy_of
from edgek.cluster.cache.hosts import is_removed
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.reserved import RECORDS_NAMESPACE, is_record
from edgek.controllers.settled import NAMED_MAX, Caution, Verdict
from edgek.util.classes import evolve, frozen
from edgek.util.humanize import first_few
from edgek.util.safe_text import shown

# The end of a step's sentence that only leads to its command.
_LEAD_IN = re.compile(r"(:|,? with|^run:?| in the Compose file, and (run|push it))$")


@frozen
class Origin:
    file: str  # as it is shown, such as "/etc/edgek/web.yaml" or "web.yaml of gitsource/site"
    host: str = ""  # the one whose manifests folder has it, or "" if it is in git

    def step(self, what: str, detail: str = "") -> Step:
        """Return the step that makes a change in the file. `what` is such as "raise its limit"."""
        push = "" if self.host else ", and push it"
        return Step(f"{what} in {self.file}{detail}{push}", host=self.host)


def records(snapshot: Snapshot) -> Iterator[ConfigMap]:
    return (it for it in snapshot.list(ConfigMap, RECORDS_NAMESPACE) if is_record(it.key))


def dropped_file(record: ConfigMap) -> Origin:
    """The record of an earlier release does not have the folder."""
    file, folder = record.data.get("file", ""), record.data.get("folder")
    path = os.path.join(folder, file) if folder else f"{file} of the manifests folder"
    return Origin(shown(path), record.data.get("node", ""))


def of(key: ObjectKey, snapshot: Snapshot) -> list[Origin]:
    """Return the files that list the object. Several hosts may have one."""
    found = []
    for record in records(snapshot):
        if not _lists(record, key):
            continue
        if not (node := record.data.get("node")):
            file = record.data.get("files", "").partition(f"\n{key}\t")[2].partition("\n")[0]
            source = shown(record.data.get("file", ""))
            found.append(Origin(f"{shown(file) or 'its file'} of {source}"))
        elif not is_removed(node, snapshot):
            found.append(dropped_file(record))
    return list(dict.fromkeys(found))


def _lists(record: ConfigMap, key: ObjectKey) -> bool:
    """An object that has left its file, and whose deletion waits, is marked as held."""
    start = f"\n{key.kind}\t{key.namespace}\t{key.name}\t"
    _, is_there, rest = f"\n{record.data.get('objects', '')}".partition(start)
    return bool(is_there) and not rest.partition("\n")[0].endswith("\theld")


def at_source(step: Step, snapshot: Snapshot) -> Step:
    """Return the step, with the object's file in place of a command that would change it."""
    if step.then is not None:
        step = evolve(step, then=at_source(step.then, snapshot))
    key = step.command.changes
    if key is None or not (origins := of(key, snapshot)):
        return step
    what, condition = _LEAD_IN.sub("", step.sentence), step.condition
    if what.startswith("if "):
        what, condition = "", what
    detail = _patch_in(step.command) + _other_files(origins[1:])
    own = origins[0].step(what or f"change {key}", detail)
    if step.command.words[1:2] == ("delete",):  # Its spec is immutable, so the file makes it anew.
        return evolve(step, sentence="run", after="", then=own)
    return evolve(
        step,
        sentence=own.sentence + step.after,
        command=Command(),
        after="",
        condition=condition,
        host=own.host,
    )


def _patch_in(command: Command) -> str:
    words = command.words
    return f", as the patch {words[words.index('-p') + 1]} does" if "-p" in words else ""


def _other_files(others: list[Origin]) -> str:
    places = [f"{it.file} on host {it.host}" if it.host else it.file for it in others[:NAMED_MAX]]
    return f" (and in {first_few(places, len(others))})" if others else ""


def all_at_source(steps: Steps, snapshot: Snapshot) -> Steps:
    return tuple(at_source(step, snapshot) for step in steps)


def with_steps_at_source(verdict: Verdict, snapshot: Snapshot) -> Verdict:
    def reworded(caution: Caution) -> Caution:
        steps = all_at_source(caution.steps, snapshot)
        if steps == caution.steps:
            return caution
        released = caution.released_remedy or caution.remedy
        return evolve(caution, remedy=remedy_of(steps), steps=steps, released_remedy=released)

    steps = all_at_source(verdict.steps, snapshot)
    return evolve(verdict, remedy=steps, warnings=tuple(map(reworded, verdict.warnings)))
