"""Planted bugs by which a recovery loses data. `cluster.py` plants them and hunts for them."""

from __future__ import annotations

from edgek.api.kinds import persistentvolume as pv
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Allocate
from edgek.controllers.runtime.writes import edit, with_annotations, with_finalizer
from edgek.controllers.storage import losses, retention, superseded, switch
from edgek.storage.copies.store import CopyStore
from edgek.storage.worker.transfer import stored

_account = superseded.account


def _undo_without_an_epoch(volume, snapshot, gap):
    claim = claims.claim_named_by(volume, snapshot)
    new = claims.volume_of(claim, snapshot)
    return (
        *edit(new, with_finalizer(new, pv.PROTECTION, present=False)),
        *edit(volume, with_annotations(volume, {pv.DISCARD: None})),
        Allocate(claim.key, {"spec.volumeName": volume.key.name}, claim.metadata.uid),
        *switch.replace(claims.users_of(claim, snapshot)),
    )


MUTANTS = {
    "a deleted claim's replica is erased at once": (
        (CopyStore, "discard", lambda self, name, former=None: self.remove(name)),
    ),
    "undoing a move makes no epoch": (
        (switch, "reinstate", _undo_without_an_epoch),
        (switch, "epoch_marks", lambda *_: {}),
    ),
    "writes to a superseded volume are not reported": (
        (superseded, "account", lambda volume, at, snapshot: _account(volume, 0.0, snapshot)),
    ),
    "the trash has no least age": ((retention, "is_due", lambda left, short: short or left <= 0),),
    "an emptied volume empties its replica": ((stored, "record_if_kept", lambda *_: None),),
    "a promotion that lost writes is Settled": ((losses, "describe", lambda *_: ""),),
}
