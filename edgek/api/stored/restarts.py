"""The record of a workload's restarts for changed ConfigMaps and Secrets.

A restart never writes the spec, where it could replace a person's concurrent change. The
controllers add the record's stamp to the template as they read it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any, cast

import orjson

from edgek.api import records
from edgek.api.meta import Object, ObjectKey
from edgek.api.workload import Workload
from edgek.util.classes import evolve, field, fields_dict, frozen

PREFIX = f"{records.PREFIX}config-"  # followed by a hash of the writing node's name
STAMP = "edgek.dev/config-version"  # an annotation of the pods
CONFIG_HASH = "edgek.dev/config-hash"  # in a Compose service's template: of its Secrets and files
RELOADER = "reloader.stakater.com/"


@frozen(kw_only=True)
class Restarts:
    count: int = 0
    serial: int = 0  # Every write raises it.
    uid: str = ""  # of the workload. A restored backup has new uids, which are no change.
    stamp: str = ""  # of the last restart
    # The uid and generation of each watched object, such as "Secret tls", or "" if it is missing.
    # Viewers can read the record, so nothing in it depends on the values.
    versions: dict[str, str] = field(factory=dict)
    template: str = ""  # the hash of the spec's template that goes with these versions
    pending: str = ""  # the hash of a change that waits for further ones
    first: float = 0.0  # when that change began, in seconds since the epoch
    last: float = 0.0  # when it last grew


def restarts_of(workload: Object) -> Restarts:
    """After a partition, the record of the side with more restarts counts."""
    texts = sorted(v for k, v in workload.metadata.annotations.items() if k.startswith(PREFIX))
    known = fields_dict(Restarts)
    found = (Restarts(**{k: v for k, v in orjson.loads(t).items() if k in known}) for t in texts)
    last, uid = (
        max(found, key=lambda r: (r.count, r.serial), default=Restarts()),
        workload.metadata.uid,
    )
    return last if last.uid == uid else evolve(last, uid=uid or "", versions={})


def not_received(workload: Object, find: Callable[[ObjectKey], Object | None]) -> Iterator[str]:
    """Yield the watched objects of which `find` has an older generation than the record."""
    for name, version in restarts_of(workload).versions.items():
        (kind, _, own), (uid, _, generation) = name.partition(" "), version.partition("/")
        found = find(ObjectKey(kind, workload.key.namespace, own))
        if (
            found
            and found.metadata.uid == uid
            and (found.metadata.generation or 0) < int(generation)
        ):
            yield name


def is_concerned(workload: Workload) -> bool:
    """Return whether it has a record or one of Reloader's annotations."""
    keys = (*workload.metadata.annotations, *workload.template().metadata.annotations)
    return workload.REVISIONED and any(key.startswith(PREFIX) or RELOADER in key for key in keys)


def stamped[T: Object](obj: T) -> T:
    """Return the object with the stamp of its last restart, if any, in its template."""
    if not isinstance(obj, Workload) or not (stamp := restarts_of(obj).stamp):
        return obj
    workload: Any = obj
    template = obj.template()
    meta = evolve(template.metadata, annotations={**template.metadata.annotations, STAMP: stamp})
    return cast(
        "T", evolve(workload, spec=evolve(obj.spec, template=evolve(template, metadata=meta)))
    )
