"""Serves /apis/edgek.dev/v1/files/NAMESPACE/POD/VERB, a WebSocket to a container's files.

The verbs are those of `storage/container_files.py`. The query may name a `container` and a `user`,
as for an exec.
"""

from __future__ import annotations

from contextlib import ExitStack

from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.errors import EdgekError
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Request, Socket, Upgrade
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.server.streams.pods import pod_and_container, subprotocol_of, user_rules
from edgek.server.volumes.sessions import relay
from edgek.storage.operations.context import node_volumes
from edgek.util.classes import evolve


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    subprotocol = subprotocol_of(request)
    pod, container = pod_and_container(context, route, request.query)
    if node := forward.elsewhere(context, request, pod):
        return forward.socket(context, request, node, subprotocol)
    (verb,) = route.rest
    overrides = evolve(user_rules(context, pod, container), user=request.query.get("user"))
    written = _writable_volumes(context, pod, container) if verb == "upload" else []

    async def connect(socket: Socket) -> None:
        try:
            with ExitStack() as guards:
                for volume in written:
                    guards.enter_context((await node_volumes(context)).writing(volume))
                await relay(await context.pod_io.files(pod, container, verb, overrides), socket)
        except EdgekError as error:
            await forward.send_status(socket, error)

    return Upgrade(connect, subprotocol)


def _writable_volumes(context: Context, pod: Pod, container: str) -> list[PersistentVolume]:
    """Return the volumes that a copy into the container could change."""
    snapshot = context.cache.snapshot
    spec = next(c for c in pod.spec.every_container if c.name == container)
    mounted = {mount.name for mount in spec.volume_mounts if not mount.read_only}
    names = (pod.claim_name(volume) for volume in pod.spec.volumes if volume.name in mounted)
    found = (snapshot.get(PersistentVolumeClaim, pod.key.namespace, name) for name in names if name)
    return [volume for claim in found if claim for volume in claims.volumes_of(claim, snapshot)]
