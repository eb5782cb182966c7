import pytest

from edgek.client import kinds


@pytest.fixture(autouse=True)
def no_agent(monkeypatch, tmp_path):
    """Discovery must not reach an agent that runs on the developer's machine."""
    monkeypatch.setenv("EDGEK_SOCKET", str(tmp_path / "none.sock"))
    kinds.served.cache_clear()
