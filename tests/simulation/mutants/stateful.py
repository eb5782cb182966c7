"""Planted bugs of home nodes, volumes and Jobs. `cluster.py` plants them and hunts for them."""

from __future__ import annotations

from types import SimpleNamespace

from attrs import evolve

from edgek.cluster.cache import claims
from edgek.controllers.jobs.records import CronRecord, JobRecord
from edgek.controllers.partition import home
from edgek.controllers.storage import superseded
from edgek.storage.local.trash import Trash

_volumes_of, _trash = claims.volumes_of, Trash.__init__


def _only_the_named_volume(claim, snapshot):
    found = _volumes_of(claim, snapshot)
    return tuple(v for v in found if v.metadata.name == claim.spec.volume_name) or found


def _trash_what_is_absent(self, context, *rest):
    _trash(self, evolve(context, store=SimpleNamespace(tombstoned=lambda uid: True)), *rest)


MUTANTS = {
    "a home node waits for no acknowledgement": (
        (home, "acknowledged", lambda *_, **how: home.Gate(True)),
    ),
    "a home node decides on a minority": ((home, "_may_be_replaced", lambda obj, snapshot: False),),
    "a majority takes over an unbound pod": ((home, "_must_stay", lambda obj, snapshot: False),),
    "a claim's second volume is not reported": ((claims, "volumes_of", _only_the_named_volume),),
    "a static volume's other node says nothing": (
        (superseded, "account_reassigned", lambda *_: ()),
    ),
    "a directory without a volume goes into the trash": (
        (Trash, "__init__", _trash_what_is_absent),
    ),
    "a schedule time is forgotten with its Job": ((CronRecord, "moved_to", lambda self, _: self),),
    "a completion is forgotten": ((JobRecord, "write", lambda self, job, me: ()),),
}
