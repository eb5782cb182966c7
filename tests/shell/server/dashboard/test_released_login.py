"""A browser stays logged in through an upgrade, and the way back."""

import pytest

from tests.shell.server.dashboard.test_lasting import listed, log_in, status
from tests.support import release
from tests.support.server.accesskit import CREDENTIALS, serving_tls

pytestmark = pytest.mark.skipif(not release.is_available(), reason="needs the releases in git")


def serve(state_dir, tokens):
    """Log in once more. Return that token, the tokens' status codes and the list of logins."""
    from pathlib import Path

    import trio

    from tests.shell.server.dashboard.test_lasting import listed, log_in, status
    from tests.support.server.accesskit import serving_tls

    async def session():
        async with serving_tls(Path(state_dir)) as site:
            token = await log_in(site)
            return token, [await status(site, each) for each in tokens], await listed(site)

    return trio.run(session)


@pytest.mark.parametrize("commit", release.since(release.LEVEL_6))
async def test_each_version_honours_the_logins_and_revocations_of_the_other(commit, tmp_path):
    (state_dir := tmp_path / "state").mkdir()
    theirs, _, (row,) = release.call(commit, tmp_path, serve, state_dir, [])
    async with serving_tls(state_dir) as site:
        (same,) = await listed(site)
        assert row.items() <= same.items()
        ours = await log_in(site)
        assert await status(site, theirs) == 200
        await site.admin("DELETE", f"{CREDENTIALS}/logins/{row['name']}")
    _, codes, _ = release.call(commit, tmp_path, serve, state_dir, [ours, theirs])
    assert codes == [200, 401]
