import pytest

from edgek.server import guard
from edgek.server.dashboard import watches
from tests.support.server.accesskit import serving_tls


@pytest.fixture
async def site(tmp_path, monkeypatch):
    monkeypatch.setattr(guard, "RECHECK_S", 0.02)
    monkeypatch.setattr(watches, "HEARTBEAT_S", 0.02)
    async with serving_tls(tmp_path) as made:
        yield made
