"""A loss that an older release stored without today's fields is read whole, and keeps its name."""

import json

import pytest

from edgek.api.kinds.persistentvolumeclaim import LOSS_PREFIX, PersistentVolumeClaim
from edgek.api.meta import ObjectMeta
from edgek.api.parsed_texts import EMPTIED, ROLLED_BACK
from edgek.controllers.storage import losses

NAME = f"{LOSS_PREFIX}0badcafe"
REMOVED = f"{EMPTIED} 1970-01-01T00:01:00Z and 1970-01-01T00:02:00Z"


def claim_with(**fields):
    text = json.dumps({"since": 5, "until": 9, "node": "n1", "copy": "entry", **fields})
    return PersistentVolumeClaim(metadata=ObjectMeta(annotations={NAME: text}))


@pytest.mark.parametrize(
    ("fields", "reason", "noticed"),
    [
        ({"cause": ROLLED_BACK}, losses.ROLLBACK, 0),
        ({"cause": ROLLED_BACK, "reason": losses.FAILOVER}, losses.FAILOVER, 0),
        ({"cause": REMOVED, "reason": losses.EMPTIED}, losses.EMPTIED, 120),
        ({"cause": REMOVED, "reason": losses.EMPTIED, "noticed": 7}, losses.EMPTIED, 7),
        ({"cause": f"{EMPTIED} at some time", "reason": losses.EMPTIED}, losses.EMPTIED, 0),
        ({"cause": "its replica was promoted"}, "", 0),
    ],
)
def test_the_cause_fills_only_the_fields_that_are_absent(fields, reason, noticed):
    claim = claim_with(**fields)
    (loss,) = losses.of(claim)
    assert (loss.cause, loss.reason, loss.noticed) == (fields["cause"], reason, noticed)
    assert losses.regained(claim, "entry") == {NAME: None}
