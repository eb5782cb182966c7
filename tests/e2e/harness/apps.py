"""Finds the sample applications, and asks them on a real host."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tests.e2e.conftest import Node
from tests.support.paths import ROOT

APPS = ROOT / "fixtures" / "apps"


@contextmanager
def running(node: Node, name: str) -> Iterator[None]:
    file = str(APPS / f"{name}.yaml")
    node.edgek("apply", "-f", file)
    try:
        node.settled()
        yield
    finally:
        node.edgek("delete", "-f", file, "--timeout=60s")


def fetch(node: Node, service: str, path: str = "/", *more: str) -> str:
    name, _, namespace = service.partition(".")
    url = f"http://{name}.{namespace or 'default'}.svc.cluster.local{path}"
    return node.run("curl", "-sSf", "-m5", url, *more).stdout
