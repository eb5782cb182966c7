"""The fake keeps the runtime's contract."""

from __future__ import annotations

import pytest

from edgek.host.runtime.model import Image
from tests.fakes.podman import FakeRuntime
from tests.support.pods.podman_contract import RuntimeContract


class TestFake(RuntimeContract):
    @pytest.fixture
    def image(self) -> str:
        return "localhost/busybox:1"

    @pytest.fixture
    def runtime(self, image: str) -> FakeRuntime:
        return FakeRuntime({image: Image("sha256:busybox")})

    async def test_only_what_runs_can_end(self, runtime, image, uid):
        _, _, container = await self.make(runtime, image, uid)
        for _ in range(2):
            with pytest.raises(AssertionError, match="does not run"):
                runtime.finish(container)
            await runtime.start(container)
            runtime.finish(container)
