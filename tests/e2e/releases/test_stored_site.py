"""A lone host of an earlier release stores one of everything, and is upgraded directly."""

import pytest

from tests.e2e.releases import test_release
from tests.e2e.releases.test_release import (  # noqa: F401
    before,
    released,
    test_all_that_the_release_stored_is_whole_and_in_use,
    test_the_repository_of_the_release_is_restored,
    three,
)
from tests.support import release

pytestmark = [pytest.mark.long, *test_release.pytestmark]


# The first two releases have less to store. See `test_older_releases.py`.
@pytest.fixture(scope="module", params=release.STORED_ONLY[2:])
def commit(request) -> str:
    return request.param
