"""A lone host of an earlier release stores one of everything, and is upgraded directly."""

# ruff: noqa: F811  (The tests name the imported fixtures.)

from pathlib import Path

import pytest

from tests.e2e.harness.releases import Trio
from tests.e2e.harness.stored_site import (  # noqa: F401
    MARKS,
    before,
    check_restore,
    check_upgrade,
    released,
    three,
)
from tests.support import release

pytestmark = [pytest.mark.long, *MARKS]


# The first two releases have less to store. See `test_older_releases.py`.
@pytest.fixture(scope="module", params=release.STORED_ONLY[2:])
def commit(request) -> str:
    return request.param


def test_the_repository_of_the_release_is_restored(three: Trio, released: Path, before):
    check_restore(three[2], released)


def test_all_that_the_release_stored_is_whole_and_in_use(three: Trio, released: Path, before):
    check_upgrade(three[0], released, before)
