"""Makes, tries and lists logins that are stored."""

from tests.shell.server.dashboard.page import LINK, LOGIN, PODS, bearer
from tests.support.server.accesskit import CREDENTIALS

MONTH_S = 30 * 86_400
LASTING = f"{LINK}?open=true&ttlSeconds={MONTH_S}"


async def log_in(site, pair=None):
    asker = await (site.client(pair) if pair else site.world.client())
    code = (await asker.ask("POST", LASTING)).json()["code"]
    return (await (await site.client()).ask("POST", LOGIN, {"code": code})).json()["token"]


async def status(site, token, method="GET", path=PODS):
    return (await (await site.client()).ask(method, path, headers=bearer(token))).status


async def listed(site):
    return (await site.admin("GET", CREDENTIALS)).json()["logins"]
