"""Serves POST /apis/edgek.dev/v1/notify/NAMESPACE/NAME, which sends a Notifier's test message."""

from __future__ import annotations

from uuid import uuid4

from attrs import evolve

from edgek.api.kinds.notifier import KIND, Notifier
from edgek.errors import UnknownRoute
from edgek.server.context import Context, caught_up, not_found
from edgek.server.http.messages import Reply, Request
from edgek.server.routes import ApiRoute
from edgek.status.notifications import messages, record, sending
from edgek.status.notifications.receiver import NotDelivered, heartbeat_of, receiver_of


async def serve(context: Context, route: ApiRoute, _request: Request) -> Reply:
    """Sends it and a heartbeat from this node, once. Raises UnusableSecret or NotDelivered."""
    if len(route.rest) != 2:
        raise UnknownRoute()
    await caught_up(context)
    snapshot, node = context.cache.snapshot, context.config.node_name
    notifier = snapshot.get(Notifier, *route.rest)
    if notifier is None:
        raise not_found(KIND, route.rest[1])
    message = messages.Message(id=str(uuid4()), state=record.TEST, node=node, at=context.now())
    receiver, heartbeat = receiver_of(notifier, snapshot), heartbeat_of(notifier, snapshot)
    await sending.send(notifier.spec, receiver, message, set())
    current = snapshot.get(Notifier, *route.rest)
    if current and (last := record.read(current)).check_error:
        mended = evolve(last, check_error="").written_by(node)
        await context.store.commit(record.write(current, mended, node))
    if heartbeat:
        try:
            await sending.beat(heartbeat)
        except NotDelivered as error:
            problem = f"the test message was accepted, but the heartbeat failed: {error.message}"
            raise NotDelivered(problem) from None
    return Reply.json({"node": node})
