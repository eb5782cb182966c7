"""Takes one blob out of Podman, and puts an image into it, through `loopback` registries.

Podman can read or write a single layer only by talking to a registry.

Sources: the OCI distribution specification 1.0, and libpod's REST API in Podman 4.3.1.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Sequence

import trio

from edgek.errors import RuntimeFailed
from edgek.host.runtime.interface import CHUNK_BYTES, Blob, Contents, Send
from edgek.host.runtime.podman import loopback
from edgek.host.runtime.podman.loopback import Http, Registry

Call = Callable[[Registry], Awaitable[None]]  # makes Podman push to the registry, or pull from it

_DOCKER = "application/vnd.docker.distribution.manifest.v2+json"
_OCI = "application/vnd.oci.image.manifest.v1+json"
_MEDIA_TYPES = {  # of the config, an uncompressed layer and a compressed one
    _DOCKER: (
        "application/vnd.docker.container.image.v1+json",
        "application/vnd.docker.image.rootfs.diff.tar",
        "application/vnd.docker.image.rootfs.diff.tar.gzip",
    ),
    _OCI: (
        "application/vnd.oci.image.config.v1+json",
        "application/vnd.oci.image.layer.v1.tar",
        "application/vnd.oci.image.layer.v1.tar+gzip",
    ),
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
    pull: Call, manifest_type: str, config: Blob, layers: Sequence[Blob | str]
) -> None:
    manifest_type = manifest_type if manifest_type in _MEDIA_TYPES else _OCI
    manifest = _manifest(manifest_type, config, layers)
    files = {blob.digest: blob for blob in (config, *layers) if isinstance(blob, Blob)}

    async def answer(http: Http, _method: str, path: str) -> None:
        if "/manifests/" in path:
            await http.respond(200, len(manifest), {"content-type": manifest_type})
            await http.write(manifest)
        elif blob := files.get(path.rpartition("/")[2]):
            await http.respond(200, blob.size)
            try:
                async with await trio.open_file(blob.path, "rb") as file:
                    while data := await file.read(4 * CHUNK_BYTES):
                        await http.write(data)
            except OSError as error:
                raise RuntimeFailed(f"read {blob.path}: {error.strerror}") from error
        else:
            await http.respond(404)

    async with loopback.registry(answer) as registry:
        await pull(registry)


def _manifest(manifest_type: str, config: Blob, layers: Sequence[Blob | str]) -> bytes:
    of_config, plain, compressed = _MEDIA_TYPES[manifest_type]

    def describe(blob: Blob | str, media_type: str) -> dict[str, object]:
        if isinstance(blob, str):
            return {"mediaType": plain, "digest": blob, "size": 0}  # Podman knows the size.
        return {"mediaType": media_type, "digest": blob.digest, "size": blob.size}

    manifest = {
        "schemaVersion": 2,
        "mediaType": manifest_type,
        "config": describe(config, of_config),
        "layers": [describe(layer, compressed) for layer in layers],
    }
    return json.dumps(manifest).encode()
