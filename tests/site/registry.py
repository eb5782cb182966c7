"""Pushes images to a registry by the OCI distribution API, without compressing their layers."""

from __future__ import annotations

import hashlib
import json
from contextlib import closing
from http.client import HTTPConnection, HTTPResponse

from tests.installed.harness.cache import RigError
from tests.site.images import Image

OCI = "application/vnd.oci.image"
MANIFEST = f"{OCI}.manifest.v1+json"
# Each layer is uploaded to this repository once, and mounted from there.
LAYERS = "layers"


class Registry:
    def __init__(self, address: str) -> None:
        self.address = address

    def push(self, name: str, tag: str, image: Image) -> str:
        """Store an image and return the digest of its manifest."""
        layers = []
        for layer in image.layers:
            mount = f"/v2/{name}/blobs/uploads/?mount={layer.digest}&from={LAYERS}"
            if self._ask("POST", mount).status != 201:
                self._upload(LAYERS, layer.digest, layer.archive.read_bytes())
                self._ask("POST", mount)
            size = layer.archive.stat().st_size
            layers.append(_descriptor("layer.v1.tar", layer.digest, size))
        config = json.dumps(image.config).encode()
        digest = f"sha256:{hashlib.sha256(config).hexdigest()}"
        self._upload(name, digest, config)
        manifest = {
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": _descriptor("config.v1+json", digest, len(config)),
            "layers": layers,
        }
        body = json.dumps(manifest).encode()
        stored = self._ask("PUT", f"/v2/{name}/manifests/{tag}", body, MANIFEST)
        return stored.headers["Docker-Content-Digest"]

    def _upload(self, name: str, digest: str, blob: bytes) -> None:
        location = self._ask("POST", f"/v2/{name}/blobs/uploads/").headers["Location"]
        self._ask("PUT", f"{location}&digest={digest}", blob)

    def _ask(
        self, method: str, path: str, body: bytes = b"", kind: str = "application/octet-stream"
    ) -> HTTPResponse:
        with closing(HTTPConnection(self.address, timeout=240)) as connection:
            connection.request(method, path, body, {"Content-Type": kind})
            answer = connection.getresponse()
            text = answer.read().decode()
        if answer.status >= 300:
            raise RigError(f"the registry answered {method} {path} with {answer.status}: {text}")
        return answer


def _descriptor(kind: str, digest: str, size: int) -> dict[str, object]:
    return {"mediaType": f"{OCI}.{kind}", "digest": digest, "size": size}
