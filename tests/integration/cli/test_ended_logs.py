"""`edgek logs` for a pod that is gone."""

from tests.shell.server.streams.ended_logs import keep
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving


async def test_logs_prints_the_kept_end_and_says_so(tmp_path):
    async with serving(state_dir=tmp_path / "state") as world:
        keep(world, "words")
        edgek = Edgek(world, tmp_path)
        assert (await edgek("logs", "web")).startswith("last\nwords\nWarning: pod web is gone")
        both = await edgek("logs", "pod/web", "--all-containers", "-f")
        assert {"[web/c] words", "[web/d] words"} <= set(both.splitlines())
        assert "no host keeps the log" in await edgek("logs", "nope", code=1)
