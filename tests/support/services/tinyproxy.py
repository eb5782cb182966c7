"""Debian's tinyproxy with a password, and other servers, in a network namespace."""

import json
import shutil
import subprocess
from contextlib import contextmanager

import pytest

from tests.support.polling import until

PASSWORD = "s3cret-of-the-proxy"
needed = pytest.mark.skipif(
    not all(map(shutil.which, ("tinyproxy", "docker-registry", "skopeo"))),
    reason="needs tinyproxy, docker-registry and skopeo",
)


@contextmanager
def listening(namespace, place, log, *argv):
    """Run a server that listens at ADDRESS:PORT."""
    inside = ["nsenter", f"--net={namespace.path}", *argv]
    with log.open("w") as file, subprocess.Popen(inside, stdout=file, stderr=file) as server:
        try:
            until(lambda: f"{place} " in namespace.sh("ss -ltn"), f"{argv[0]} listens")
            yield
        finally:
            server.kill()


@contextmanager
def proxy(namespace, address, folder):
    """Yield its URL. It logs each request to proxy.log."""
    file = folder / "tinyproxy.conf"
    file.write_text(f"Listen {address}\nPort 3128\nLogLevel Connect\nBasicAuth lab {PASSWORD}\n")
    argv = "tinyproxy", "-d", "-c", file
    with listening(namespace, f"{address}:3128", folder / "proxy.log", *argv):
        yield f"http://lab:{PASSWORD}@{address}:3128"


def registry(namespace, place, folder, **http):
    """The registries of one folder have the same images."""
    storage = {"filesystem": {"rootdirectory": str(folder / "registry")}}
    file = folder / f"{place}.yaml"
    file.write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": place, **http}})
    )
    return listening(namespace, place, folder / f"{place}.log", "docker-registry", "serve", file)
