"""The record of a workload's latest update: its probation, its outcome and the last good template.

Each node writes its own annotation (`records.py`), and readers merge them. The workload's spec is
never changed. `updates/probation.py` has the rules.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Any, cast

import orjson

from edgek.api import records
from edgek.api.codec import structure_lenient, unstructure_part
from edgek.api.meta import Object
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.stored import digests, group_record, restarts
from edgek.api.stored.group_record import PHASES, Group
from edgek.api.workload import Workload
from edgek.util.classes import asdict, evolve, fields_dict, frozen

PREFIX = f"{records.PREFIX}update-"
FAULT_PREFIX = f"{records.PREFIX}fault-"  # A pod's node reports "NUMBER TEXT" under it.
RETRY = "edgek.dev/retry"  # the number of the rolled-back attempt to repeat
RETRY_UNDONE = "undone"  # in place of that number: the undone images that the spec names
CHANGE_CAUSE = "kubernetes.io/change-cause"
PROBATION, ROLLED_BACK, PASSED, OFF = STATES = "Probation", "RolledBack", "Passed", "Off"


@frozen(kw_only=True)
class Update:
    """One attempt to run a template."""

    number: int  # A new template or a retry gets the next one.
    state: str
    since: float  # when it got this state
    revision: str = ""  # the hash of the template in the spec
    # The template to go back to, or None if there is no way back. Once it has passed, its own.
    good: PodTemplateSpec | None = None
    first: int = 0  # the first attempt since `good` last ran
    data: bool = False  # A rollback restores the claims as they were before `first`.
    was_ready: bool = False  # With `data`: a pod of an attempt since `first` has been ready.
    undone: tuple[int, ...] = ()  # the `first` of the last attempts that ordered a restore
    fault: str = ""  # why it was rolled back, with the end of the log
    group: Group | None = None  # Only a member of a group has this, and `new`.
    new: PodTemplateSpec | None = None  # what the open attempt runs, if that is not `good`

    @property
    def is_open(self) -> bool:
        return self.state == PROBATION

    def progress(self) -> tuple[int, int, str]:
        """Return what orders the records of a group's members."""
        group = self.group if self.group and self.group.leader else Group(policy="")
        return self.number, PHASES.index(group.phase), group.leader

    def templates(self) -> list[PodTemplateSpec]:
        """Return those that the workload may run whatever its spec says."""
        return [template for template in (self.good, self.new) if template]

    def text(self) -> str:
        doc = {k: v for k, v in asdict(self, recurse=False).items() if v is not None}
        doc |= {k: unstructure_part(doc[k]) for k in ("good", "new") if k in doc}
        doc |= {"group": asdict(self.group)} if self.group else {}
        return orjson.dumps({"good": None, **doc}).decode()


def update_of(obj: Object) -> Update | None:
    return merged(obj.metadata.annotations) if isinstance(obj, Workload) else None


def group_of(obj: Object | None) -> Group | None:
    return update.group if obj and (update := update_of(obj)) else None


def merged(annotations: Mapping[str, str]) -> Update | None:
    """Return the latest attempt that any node has recorded."""
    found = (_read(annotations[key]) for key in sorted(annotations) if key.startswith(PREFIX))
    attempts = list({update.number: update for update in sorted(found, key=_order)}.values())
    if not attempts:
        return None
    last = attempts.pop()
    for other in attempts:  # The last one's writer may not have heard yet that another had ended.
        first = other.first if other.is_open else other.number + 1
        if first > last.first and last.state in (PROBATION, ROLLED_BACK) and not last.group:
            undone = tuple(sorted({*last.undone, *other.undone}))
            last = evolve(last, first=first, good=other.good, undone=undone)
    return last


def wanted(workload: Workload) -> PodTemplateSpec:
    """Return the template that the workload asks for, whether or not it was rolled back."""
    return stamped(workload).template()


def stamped[T: Object](obj: T) -> T:
    """Return the object with the stamps of its records in its template."""
    return digests.stamped(restarts.stamped(obj))


def as_run[T: Object](obj: T) -> T:
    """Return the object as its controller acts on it: after a rollback, with the good template."""
    update = update_of(obj)
    if update and update.group and update.good:  # Its spec counts only once the record has it.
        runs = (update.group.runs_new and update.new) or update.good
        return stamped(obj) if runs == wanted(cast("Workload", obj)) else with_template(obj, runs)
    if update is None or update.state != ROLLED_BACK or update.good is None:
        return stamped(obj)
    return with_template(obj, update.good)


def without_failed_digests(workload: Workload, node: str) -> Workload:
    """Return the workload itself, unless it was edited after its new images were rolled back. That
    edit is meant for the images that run."""
    update = update_of(workload)
    if not (update and update.good and update.state == ROLLED_BACK):
        return workload
    is_asked = workload.metadata.annotations.get(RETRY) == str(update.number)
    if is_asked or digests.is_taken(workload) or (update.group and update.group.is_led):
        return workload
    stamp = update.good.metadata.annotations.get(digests.STAMP, "")
    plain = digests.undone(workload, stamp, node, failed_digests(workload), is_update=False)
    return digests.undone_for_former_tags(plain, update.good, node)


def failed_digests(workload: Workload) -> dict[str, list[str]]:
    """Return the digests that the workload asks for, and that a rollback keeps from running."""
    update = update_of(workload)
    if not (update and update.good and update.state == ROLLED_BACK):
        return {}
    good = digests.run_by(update.good, digests.record_of(workload))
    return {i: own for i, own in digests.every(workload).items() if own[0] not in good.get(i, ())}


def with_template[T: Object](obj: T, template: PodTemplateSpec) -> T:
    """Return a workload that wants exactly this earlier template, which has its own stamp."""
    workload: Any = obj
    of_spec = (CHANGE_CAUSE, restarts.PREFIX, digests.PREFIX)
    kept = {k: v for k, v in obj.metadata.annotations.items() if not k.startswith(of_spec)}
    spec = evolve(workload.spec, template=template)
    return cast("T", evolve(workload, metadata=evolve(obj.metadata, annotations=kept), spec=spec))


def _order(update: Update) -> tuple[int, int, str, int, bool]:
    """If two nodes disagree about one attempt, passing wins."""
    return *update.progress(), STATES.index(update.state), update.was_ready


@lru_cache(128)
def _read(text: str) -> Update:
    doc = {name: v for name, v in orjson.loads(text).items() if name in fields_dict(Update)}
    for name in filter(doc.get, ("good", "new")):
        pod = cast("Pod", structure_lenient({"kind": Pod.KIND, **doc[name]}))
        doc[name] = PodTemplateSpec(metadata=pod.metadata, spec=pod.spec)
    if "group" in doc:
        doc["group"] = group_record.decode(doc["group"])
    return Update(**{**doc, "undone": tuple(doc["undone"])})
