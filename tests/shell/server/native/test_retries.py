"""A request is repeated if it has lost against another write, and not if it is refused."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from edgek.errors import Conflict
from edgek.server.retries import ATTEMPTS_MAX, with_retries


class Request:
    def __init__(self, conflicts, others_write):
        self.conflicts = conflicts
        self.others_write = others_write
        self.attempts = 0

    async def serve(self):
        store = SimpleNamespace(revision=lambda: self.attempts if self.others_write else 0)
        cache = SimpleNamespace(wait_revision=AsyncMock())
        return await with_retries(SimpleNamespace(store=store, cache=cache), self.attempt)

    async def attempt(self):
        self.attempts += 1
        if self.attempts <= self.conflicts:
            raise Conflict("refused")
        return "done"


async def test_a_lost_race_is_repeated():
    assert await Request(ATTEMPTS_MAX - 1, others_write=True).serve() == "done"


@pytest.mark.parametrize(("others_write", "attempts"), [(False, 1), (True, ATTEMPTS_MAX)])
async def test_a_lasting_conflict_is_raised(others_write, attempts):
    request = Request(100, others_write)
    with pytest.raises(Conflict):
        await request.serve()
    assert request.attempts == attempts
