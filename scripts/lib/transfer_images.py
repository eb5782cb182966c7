"""The image rows of scripts/bench/transfer.

Each round makes new images of 300 MB in four layers. Like programs, they shrink to 40% with gzip.

  time   edgek: from the end of `edgek image import` on the first host, through the apply of a pod
         for the second, until the second's Podman has the image. The peer: that Podman alone pulls
         such an image from Debian's docker-registry on the first host.
  bytes  everything that the second host receives while it gets the same image with a new top layer,
         beside the size of that layer with gzip
"""

from __future__ import annotations

import gzip
import hashlib
import http.client
import io
import json
import os
import platform
import socket
import statistics
import subprocess
import tarfile
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from transferkit import Bench, Host, Row, run, until

LAYERS_MB = (80, 150, 65, 5)
PORT = 5000


def measure(bench: Bench) -> list[Row]:
    ours, theirs, sent, small = [], [], [], []
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name, registry(bench.first, Path(name)):
        file = Path(name, "image.tar")
        for round_ in range(bench.rounds):
            write_image(file, [layer(mb) for mb in LAYERS_MB])
            theirs.append(pull(bench, file, f"{bench.first.address}:{PORT}/bench:{round_}"))
            layers = [layer(mb) for mb in LAYERS_MB]
            ours.append(copy(bench, file, write_image(file, layers), f"whole-{round_}"))
            layers[-1] = layer(LAYERS_MB[-1])
            image_id = write_image(file, layers)
            before = bench.second.received_bytes()
            copy(bench, file, image_id, f"changed-{round_}")
            sent.append((bench.second.received_bytes() - before) / 1e6)
            small.append(len(gzip.compress(layers[-1], 6)) / 1e6)
    median = statistics.median
    return [
        Row("a 300 MB image to a second host, s", median(ours), median(theirs), "<= 1.2x"),
        Row("one small layer changed, MB on the wire", median(sent), median(small), "<= 1.2x"),
    ]


def copy(bench: Bench, file: Path, image_id: str, name: str) -> float:
    image = f"localhost/{name}:1"
    spec = {"nodeName": bench.second.name, "containers": [{"name": "main", "image": image}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    with file.open("rb") as archive:
        bench.first.edgek("image", "import", "-", "--name", image, stdin=archive)
    with bench.watching_agents():
        began = time.perf_counter()
        request(bench.first.socket, "POST", "/api/v1/namespaces/default/pods", json.dumps(pod))
        until(image, lambda: podman(bench.second, "GET", f"{image_id}/exists") == 204)
        took = time.perf_counter() - began
    bench.first.edgek("delete", "pod", name)
    return took


def pull(bench: Bench, file: Path, image: str) -> float:
    push = ["skopeo", "copy", "--dest-tls-verify=false", f"docker-archive:{file}"]
    run(*bench.first.inside, *push, f"docker://{image}")
    podman(bench.second, "GET", "json")  # starts the service
    began = time.perf_counter()
    podman(bench.second, "POST", f"pull?reference={image}&tlsVerify=false")
    took = time.perf_counter() - began
    if podman(bench.second, "DELETE", image) != 200:
        raise SystemExit(f"Podman did not pull {image}")
    return took


def podman(host: Host, method: str, path: str) -> int:
    service = host.socket.parent / "user" / "podman" / "podman.sock"
    return request(service, method, f"/v4.0.0/libpod/images/{path}")


def request(path: Path, method: str, target: str, body: str | None = None) -> int:
    with closing(http.client.HTTPConnection("localhost")) as connection:
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.connect(str(path))
        connection.request(method, target, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        response.read()
        return response.status


@contextmanager
def registry(host: Host, directory: Path) -> Iterator[None]:
    storage = {"filesystem": {"rootdirectory": str(directory / "registry")}}
    settings = {"version": "0.1", "storage": storage, "http": {"addr": f"{host.address}:{PORT}"}}
    (directory / "registry.yaml").write_text(json.dumps(settings))
    argv = [*host.inside, "docker-registry", "serve", directory / "registry.yaml"]
    with subprocess.Popen(argv, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            until("the registry", lambda: f":{PORT} " in run(*host.inside, "ss", "-ltn"), 30)
            yield
        finally:
            server.terminate()


def layer(megabytes: int) -> bytes:
    def content() -> bytes:
        noise = os.urandom(400_000)
        return b"".join(noise[at : at + 100] + bytes(150) for at in range(0, len(noise), 100))

    return tar({os.urandom(8).hex(): content() for _ in range(megabytes)})


def write_image(file: Path, layers: list[bytes]) -> str:
    """Write a docker archive, and return the image's id."""
    digests = [hashlib.sha256(one).hexdigest() for one in layers]
    config = json.dumps({
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{digest}" for digest in digests]},
    }).encode()  # fmt: skip
    table = json.dumps([{"Config": "config.json", "Layers": digests}]).encode()
    files = {"manifest.json": table, "config.json": config}
    file.write_bytes(tar(files | dict(zip(digests, layers, strict=True))))
    return hashlib.sha256(config).hexdigest()


def tar(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()
