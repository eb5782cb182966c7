"""What a host knows of being behind outlasts its agent."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from edgek.agent.catching_up import RETURNING_FILE, CatchingUp
from edgek.cluster.replication.backlog import Behind
from tests.support.paths import FIXTURES

SAMPLE = FIXTURES / "catching-up" / "v1.json"
AWAITED = {"0123456789abcdef": {"0123456789abcdef.1": 57, "fedcba9876543210.3": 8}}


def start(state_dir: Path) -> CatchingUp:
    """The mock of the cache has Members, so the host is not joining."""
    return CatchingUp(state_dir, Mock(), Mock())


async def test_the_next_agent_awaits_the_same_positions(tmp_path):
    first = start(tmp_path)
    assert first.behind is None
    first.show(Behind.REPLAYING)
    await first.before_commit({"0123456789abcdef": {"0123456789abcdef.1": 9}})
    await first.before_commit(AWAITED)
    second = start(tmp_path)
    assert (second.behind, second.awaited) == (Behind.INTERRUPTED, AWAITED)


@pytest.mark.parametrize(
    ("content", "awaited"),
    [
        (SAMPLE.read_bytes(), AWAITED),
        (b"", {}),  # as 2026.12.4 leaves it
        (SAMPLE.read_bytes()[:40], {}),
        (b"[]", {}),
        (b'{"version": 1, "awaited": {"peer": [1]}}', {}),
        (b'{"version": 2, "awaited": {"peer": {"peer.1": 1}}}', {}),
    ],
)
def test_any_file_keeps_the_host_behind(tmp_path, content, awaited):
    (tmp_path / RETURNING_FILE).write_bytes(content)
    follower = start(tmp_path)
    assert (follower.behind, follower.awaited) == (Behind.INTERRUPTED, awaited)
