"""`edgek conflicts` after the object was edited again."""

import re
import time

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Apply
from edgek.cluster.store.edits import lost_edits
from tests.fakes.store import MemoryStore
from tests.support.cluster.replicas import hand_over
from tests.support.server.command import edgek

__all__ = ["edgek"]

KEY = ObjectKey("Secret", "default", "s")
THEIRS = "dGhlaXJz"


async def lose_a_key(edgek, other, name):
    """This host adds a key, which loses to another host's edit, and then adds one more."""
    store = edgek.world.store
    hand_over(store, other)
    data = {**store.get(KEY)["data"], f"not-{name}": THEIRS}
    await edgek("patch", "secret", "s", "-p", f'{{"stringData": {{"{name}": "hush"}}}}')
    await other.commit([Apply(KEY, {**store.get(KEY), "data": data})])
    hand_over(other, store)
    await edgek("patch", "secret", "s", "-p", f'{{"stringData": {{"after-{name}": "hush"}}}}')


@pytest.fixture
async def other(edgek):
    await edgek("create", "secret", "generic", "s", "--from-literal=first=1")
    return MemoryStore(cluster_id="c", node_key="other", clock=lambda: time.time() + 30)


async def test_a_restore_shows_what_it_would_undo_and_needs_consent(edgek, other):
    store = edgek.world.store
    await lose_a_key(edgek, other, "mine")
    status = " ".join((await edgek("status")).split())
    assert "Warning secret/s: an edit made on" in status
    assert "is not in effect unless a later edit made it again" in status
    listed = await edgek("conflicts")
    assert "(the object was edited since)" in listed
    restore = re.search(r"^to restore a lost value: edgek (.*)$", listed, re.MULTILINE)[1].split()

    refused = await edgek(*restore, code=1)
    assert "to agree, add --yes" in refused
    assert set(store.get(KEY)["data"]) == {"first", "not-mine", "after-mine"}

    said = await edgek(*restore, "--yes")
    assert "    - data.after-mine: (hidden)\n" in said
    assert "    + data.mine: (hidden)\n" in said
    assert not re.search(f"hush|aHVzaA|{THEIRS}", listed + refused + said)
    assert set(store.get(KEY)["data"]) == {"first", "mine"}
    assert "    + data.after-mine: (hidden)\n" in await edgek("conflicts")

    await edgek("conflicts", "--dismiss", "secret/s")
    assert await edgek("conflicts") == "no conflicts\n"


@pytest.mark.parametrize("is_last_ended", [False, True])
async def test_edits_beyond_the_limit_are_counted_until_they_are_dismissed(
    edgek, other, monkeypatch, is_last_ended
):
    monkeypatch.setattr(lost_edits, "EDITS_MAX", 1)
    for name in "abc":
        await lose_a_key(edgek, other, name)
    if is_last_ended:
        await edgek("conflicts", "--dismiss", "secret/s", "--register", "spec")
    listed = await edgek("conflicts")
    assert "secret/s -n default  earlier lost edits that could not be kept: 2\n" in listed
    assert "no conflicts" not in listed
    status = await edgek("status")
    await edgek(*re.search(r"run `edgek (conflicts .*)`", status)[1].split())
    assert await edgek("conflicts") == "no conflicts\n"
    assert "Warning" not in await edgek("status")
