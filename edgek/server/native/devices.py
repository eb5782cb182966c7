"""GET /apis/edgek.dev/v1/devices[?node=NAME...]: the attached devices that could be granted.

Each host looks when it is asked, so nothing is watched or stored. `silent` names those that fail.
"""

from __future__ import annotations

import trio

from edgek.cluster.store.api import Document
from edgek.errors import Unavailable
from edgek.host.facts import device_nodes as nodes
from edgek.host.install.grants.device import refusals
from edgek.host.install.system import InstallError
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Reply, Request
from edgek.server.rest.metrics import Gathering
from edgek.server.routes import ApiRoute


async def serve(context: Context, _route: ApiRoute, request: Request) -> Answer:
    gathering, me = Gathering(context, request), context.config.node_name
    asked = request.query.all("node") or (me, *gathering.silent)
    silent = gathering.silent = {n: why for n, why in gathering.silent.items() if n in asked}

    async def own() -> list[Document]:
        if me not in asked:
            return []
        silent[me] = "a device does not answer"  # This stays if the time runs out.
        try:
            found = await trio.to_thread.run_sync(_grantable, abandon_on_cancel=True)
        except (OSError, InstallError) as error:
            silent[me] = str(error)
            return []
        del silent[me]
        return [{"node": me, **device} for device in found]

    items = await gathering.collect(own)
    if request.peer.node and silent:
        raise Unavailable(silent[me])
    named = [{"node": node, "message": why} for node, why in sorted(silent.items())]
    return Reply.json({"items": items, "silent": named})


def _grantable() -> list[Document]:
    named = nodes.worth_listing()
    return [_described(path, named[path]) for path in sorted(named.keys() - refusals(named))]


def _described(path: str, links: list[str]) -> Document:
    facts = {key: text for key, text in nodes.identity(path).items() if text}
    plain = f"usb:{facts['usb']}" if "/bus/usb/" in path and "usb" in facts else path
    lasting = next((link for link in links if "/by-id/" in link), plain)
    return {"path": path, "links": links, **facts, "grantAs": lasting}
