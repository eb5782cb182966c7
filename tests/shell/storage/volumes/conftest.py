import pytest
import trio

from tests.support.pods.volume_rig import volume_rig


@pytest.fixture
def node(tmp_path, monkeypatch):
    """Opens a `VolumeRig`. File writes run inline, because virtual time races past a thread."""

    async def inline(call, *arguments, **_):
        await trio.lowlevel.checkpoint()
        return call(*arguments)

    monkeypatch.setattr(trio.to_thread, "run_sync", inline)
    return lambda: volume_rig(tmp_path, monkeypatch)
