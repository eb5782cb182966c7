"""A backup notices that a claim has become empty, also if it was deleted and created again."""

import pytest

from edgek.storage.offsite import layout
from edgek.storage.offsite.layout import Saved


@pytest.mark.parametrize(
    ("claim", "uid", "is_noticed"), [("db", "a", True), ("db", "b", True), ("new", "b", False)]
)
def test_an_empty_part_is_compared_with_the_last_of_its_claim(claim, uid, is_noticed):
    full = Saved("1", 1.0, "host", ("claim=shop/db", "origin=a:1"))
    point = Saved("2", 2.0, "host", (layout.POINT, "part=1"))
    empty = Saved("3", 3.0, "host", (f"claim=shop/{claim}", f"origin={uid}:1", layout.EMPTY))
    expected = [(empty, full, point)] if is_noticed else []
    assert layout.emptied([full, point, empty], {"3"}) == expected
