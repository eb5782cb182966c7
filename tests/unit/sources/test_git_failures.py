"""What git prints for a broken transfer has numbers in it, which are not HTTP statuses."""

import pytest

from edgek.sources.gitsource.errors import GitRefused, Unreachable
from edgek.sources.gitsource.failures import failure


@pytest.mark.parametrize("missing", [4, 401, 404, 4031, 4400, 5000])
def test_a_broken_transfer_is_unreachable_however_much_is_missing(missing):
    printed = f"error: {missing} bytes of body are still expected\nfatal: early EOF\n"
    assert isinstance(failure("fetch", printed), Unreachable)


@pytest.mark.parametrize(
    "printed",
    [
        "fatal: unable to access 'https://git.example/x/': The requested URL returned error: {}",
        "error: RPC failed; HTTP {} curl 22 ",
    ],
)
@pytest.mark.parametrize(("status", "words"), [(403, "refuses the login"), (410, "no such repo")])
def test_a_status_is_a_refusal(printed, status, words):
    error = failure("fetch", printed.format(status))
    assert isinstance(error, GitRefused)
    assert words in error.message
