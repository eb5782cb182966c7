"""How a backup chooses between reading a volume in the freeze and setting its files aside."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from edgek.storage.offsite.volumes import ASIDE, DIRECT, Part, Sender


@pytest.mark.parametrize(
    ("pass_s", "limit_s", "way"), [(5, 30, DIRECT), (5, 8, ASIDE), (100, 300, ASIDE)]
)
async def test_restic_reads_in_a_freeze_only_if_that_is_short(autojump_clock, pass_s, limit_s, way):
    async def work(*_, **__):
        await trio.sleep(pass_s)
        return {"snapshot": "1", "changed": False, "unstable": True, "changed_bytes": 0}

    part = Part(SimpleNamespace(), "", aside="/aside")
    sender = Sender(Mock(), [part], work, Mock(), limit_s)
    await sender._draft()
    assert await sender._choose_way(part, keeps_drafts=False) == way
