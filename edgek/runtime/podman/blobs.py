"""Takes one blob out of Podman, and puts an image into it, through `loopback` registries.

Podman can read or write a single layer only by talking to a registry.

Sources: the OCI distribution specification 1.0, and libpod's REST API in Podman 4.3.1.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Awaitable, Callable, Sequence

from edgek.errors import RuntimeFailed
from edgek.runtime.interface import CHUNK_BYTES, Contents, ReadLayer, Send
from edgek.runtime.podman import loopback
from edgek.runtime.podman.loopback import Http, Registry

Call = Callable[[Registry], Awaitable[None]]  # makes Podman push to the registry, or pull from it

_DOCKER = "application/vnd.docker.distribution.manifest.v2+json"
_OCI = "application/vnd.oci.image.manifest.v1+json"
_MEDIA_TYPES = {  # of the config and of an uncompressed layer
    _DOCKER: (
        "application/vnd.docker.container.image.v1+json",
        "application/vnd.docker.image.rootfs.diff.tar",
    ),
    _OCI: ("application/vnd.oci.image.config.v1+json", "application/vnd.oci.image.layer.v1.tar"),
}


async def export(push: Call, image: Contents, digest: str, take: Send) -> None:
    """See `Runtime.export_blob`.

    An upload does not say which blob it is until its end. So the registry claims to have every
    other layer, and the first upload is the right one: the config follows the layers."""
    others = set(image.layers) - {digest}
    started = complete = False

    async def answer(http: Http, method: str, path: str) -> None:
        nonlocal started, complete
        if method == "HEAD":
            await http.respond(200 if path.rpartition("/")[2] in others else 404, 1)
        elif method == "POST":
            await http.respond(202, headers={"location": "/upload"})
        else:
            if method == "PATCH" and not started:
                started = True
                while data := await http.read(CHUNK_BYTES):
                    await take(data)
                complete = True
            await http.respond(403)  # This ends the push, and Podman does not retry it.

    async with loopback.registry(answer) as registry:
        try:
            await push(registry)
        except RuntimeFailed:
            if not complete:
                raise
    if not complete:
        raise RuntimeFailed(f"Podman did not export {digest}")


async def install(
    pull: Call, manifest_type: str, config: bytes, layers: Sequence[str], read: ReadLayer
) -> None:
    """See `Runtime.install`.

    The manifest lists the uncompressed layers, whose digests are known before they arrive. Podman
    hashes each into a temporary file, and stores them in order once their responses have ended."""
    manifest_type = manifest_type if manifest_type in _MEDIA_TYPES else _OCI
    of_config, of_layer = _MEDIA_TYPES[manifest_type]
    image = f"sha256:{hashlib.sha256(config).hexdigest()}"
    description = {
        "schemaVersion": 2,
        "mediaType": manifest_type,
        "config": {"mediaType": of_config, "digest": image, "size": len(config)},
        # Podman counts a layer's bytes itself.
        "layers": [{"mediaType": of_layer, "digest": digest, "size": 0} for digest in layers],
    }
    manifest = json.dumps(description).encode()

    async def answer(http: Http, _method: str, path: str) -> None:
        digest = path.rpartition("/")[2]
        if "/manifests/" in path:
            await http.respond(200, len(manifest), {"content-type": manifest_type})
            await http.write(manifest)
        elif digest == image:
            await http.respond(200, len(config))
            await http.write(config)
        elif digest in layers:
            await http.respond(200, None)
            await read(digest, http.write)
            await http.end()
        else:
            await http.respond(404)

    async with loopback.registry(answer) as registry:
        await pull(registry)
