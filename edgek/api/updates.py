"""The record of a workload's latest update: its probation, its outcome and the last good template.

Each node writes its own annotation (`records.py`), and readers merge them. The workload's spec is
never changed. `controllers/workloads/probation.py` has the rules.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Any, TypeVar, cast

import orjson
from attrs import asdict, evolve, fields_dict, frozen

from edgek.api import digests, records, restarts
from edgek.api.codec import structure_lenient, unstructure_part
from edgek.api.meta import Object
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.workload import Workload

T = TypeVar("T", bound=Object)

PREFIX = f"{records.PREFIX}update-"
FAULT_PREFIX = f"{records.PREFIX}fault-"  # A pod's node reports "NUMBER TEXT" under it.
RETRY = "edgek.dev/retry"  # the number of the rolled-back attempt to repeat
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

    @property
    def is_open(self) -> bool:
        return self.state == PROBATION

    def text(self) -> str:
        good = unstructure_part(self.good) if self.good else None
        return orjson.dumps({**asdict(self, recurse=False), "good": good}).decode()


def update_of(obj: Object) -> Update | None:
    return merged(obj.metadata.annotations) if isinstance(obj, Workload) else None


def merged(annotations: Mapping[str, str]) -> Update | None:
    """Return the latest attempt that any node has recorded."""
    found = (_read(annotations[key]) for key in sorted(annotations) if key.startswith(PREFIX))
    attempts = list({update.number: update for update in sorted(found, key=_order)}.values())
    if not attempts:
        return None
    last = attempts.pop()
    for other in attempts:  # The last one's writer may not have heard yet that another had ended.
        first = other.first if other.is_open else other.number + 1
        if first > last.first and last.state in (PROBATION, ROLLED_BACK):
            undone = tuple(sorted({*last.undone, *other.undone}))
            last = evolve(last, first=first, good=other.good, undone=undone)
    return last


def wanted(workload: Workload) -> PodTemplateSpec:
    """Return the template that the workload asks for, whether or not it was rolled back."""
    return stamped(workload).template()


def stamped(obj: T) -> T:
    """Return the object with the stamps of its records in its template."""
    return digests.stamped(restarts.stamped(obj))


def as_run(obj: T) -> T:
    """Return the object as its controller acts on it: after a rollback, with the good template."""
    update = update_of(obj)
    if update is None or update.state != ROLLED_BACK or update.good is None:
        return stamped(obj)
    return with_template(obj, update.good)


def with_template(obj: T, template: PodTemplateSpec) -> T:
    """Return a workload that wants exactly this earlier template, which has its own stamp."""
    workload: Any = obj
    of_spec = (CHANGE_CAUSE, restarts.PREFIX, digests.PREFIX)
    kept = {k: v for k, v in obj.metadata.annotations.items() if not k.startswith(of_spec)}
    spec = evolve(workload.spec, template=template)
    return cast("T", evolve(workload, metadata=evolve(obj.metadata, annotations=kept), spec=spec))


def _order(update: Update) -> tuple[int, int, bool]:
    """If two nodes disagree about one attempt, passing wins."""
    return update.number, STATES.index(update.state), update.was_ready


@lru_cache(128)
def _read(text: str) -> Update:
    doc = {name: v for name, v in orjson.loads(text).items() if name in fields_dict(Update)}
    if doc["good"] is not None:
        pod = cast("Pod", structure_lenient({"kind": Pod.KIND, **doc["good"]}))
        doc["good"] = PodTemplateSpec(metadata=pod.metadata, spec=pod.spec)
    return Update(**{**doc, "undone": tuple(doc["undone"])})
