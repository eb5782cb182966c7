"""Image archives of one busybox, as `docker save` and `podman save --format oci-archive` write."""

from __future__ import annotations

import hashlib
import io
import json
import platform
import tarfile

from tests.support.pods.podman_host import root_archive
from tests.support.pods.registry import CONFIG, MACHINES, MANIFEST


def tar(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as made:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            made.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def digest(blob: bytes) -> str:
    return hashlib.sha256(blob).hexdigest()


def config(layer: bytes, mark: str, architecture: str = "") -> bytes:
    return json.dumps({
        "architecture": architecture or MACHINES[platform.machine()],
        "os": "linux",
        "config": {"Env": [f"MARK={mark}"], "Cmd": ["/bin/sleep", "1000"]},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest(layer)}"]},
    }).encode()  # fmt: skip


def docker(*names: str, mark: str = "", layer: bytes = b"", architecture: str = "") -> bytes:
    """Images with different marks have different ids."""
    layer = layer or root_archive()
    about = config(layer, mark or " ".join(names), architecture)
    file = f"{digest(about)}.json"
    entry = {"Config": file, "RepoTags": names or None, "Layers": ["layer.tar"]}
    return tar({"manifest.json": json.dumps([entry]).encode(), file: about, "layer.tar": layer})


def oci(
    *names: str, mark: str = "", layer: bytes = b"", architecture: str = "", zstd: bool = False
) -> bytes:
    files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}
    layer = layer or root_archive()
    about = config(layer, mark or " ".join(names), architecture)
    return indexed(files, names, image(files, about, layer, zstd=zstd))


def keep(files: dict[str, bytes], blob: bytes, kind: str) -> dict[str, object]:
    files[f"blobs/sha256/{digest(blob)}"] = blob
    return {"mediaType": kind, "digest": f"sha256:{digest(blob)}", "size": len(blob)}


def image(files: dict[str, bytes], about: bytes, layer: bytes, *, zstd: bool = False) -> dict:
    kind = "application/vnd.oci.image.layer.v1.tar"
    if zstd:  # one frame with one raw block, which holds up to 128 KiB
        head = b"\x28\xb5\x2f\xfd\x00\x38" + (len(layer) << 3 | 1).to_bytes(3, "little")
        layer, kind = head + layer, f"{kind}+zstd"
    manifest = {
        "schemaVersion": 2,
        "config": keep(files, about, CONFIG),
        "layers": [keep(files, layer, kind)],
    }
    return keep(files, json.dumps(manifest).encode(), MANIFEST)


def indexed(files: dict[str, bytes], names: tuple[str, ...], entry: dict) -> bytes:
    named = [{**entry, "annotations": {"org.opencontainers.image.ref.name": n}} for n in names]
    index = {"schemaVersion": 2, "manifests": named or [entry]}
    return tar({**files, "./index.json": json.dumps(index).encode()})


def buildx(
    name: str, *platforms: str, layer: bytes = b"", absent: str = "", **more: bytes
) -> bytes:
    """A nested index with an attestation. It lacks the layer of the platform `absent`."""
    files, entries = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}', **more}, []
    for each in (*platforms, "unknown/unknown"):
        fields = dict(zip(("os", "architecture", "variant"), each.split("/"), strict=False))
        own = (layer or root_archive()) + bytes(512 * len(entries))
        about = json.dumps(json.loads(config(own, each)) | fields).encode()
        entries.append({**image(files, about, own), "platform": fields})
        if each == absent:
            del files[f"blobs/sha256/{digest(own)}"]
    kind = "application/vnd.oci.image.index.v1+json"
    index = json.dumps({"schemaVersion": 2, "mediaType": kind, "manifests": entries}).encode()
    return indexed(files, (name,), keep(files, index, kind))
