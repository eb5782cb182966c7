"""A browser stays logged in through an upgrade, and the way back."""

import pytest

from tests.shell.server.dashboard.lasting_logins import listed, log_in, status
from tests.support import release
from tests.support.server.accesskit import CREDENTIALS, serving_tls

pytestmark = pytest.mark.skipif(not release.is_available(), reason="needs the releases in git")


def serve(state_dir, tokens):
    """Log in once more. Return that token, the tokens' status codes and the list of logins."""
    from pathlib import Path

    import trio

    from tests.shell.server.dashboard.page import LINK, LOGIN, PODS, bearer
    from tests.support.server.accesskit import CREDENTIALS, serving_tls

    async def ask(site, *request, **options):
        return await (await site.client()).ask(*request, **options)

    async def session():
        async with serving_tls(Path(state_dir)) as site:
            link = await site.admin("POST", f"{LINK}?open=true&ttlSeconds={30 * 86_400}")
            token = (await ask(site, "POST", LOGIN, {"code": link.json()["code"]})).json()["token"]
            answers = [await ask(site, "GET", PODS, headers=bearer(each)) for each in tokens]
            logins = (await site.admin("GET", CREDENTIALS)).json()["logins"]
            return token, [answer.status for answer in answers], logins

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
