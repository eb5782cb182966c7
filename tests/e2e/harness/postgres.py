"""Real PostgreSQL on real hosts, and ways to query it."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from tests.e2e.conftest import Node
from tests.e2e.harness.three_hosts import Trio
from tests.support.paths import ROOT

APPS = ROOT / "fixtures" / "apps"
DATABASES = {"postgres": "statefulset", "ledger": "deployment"}


def numbers(text: str) -> set[int]:
    return {int(line) for line in text.splitlines() if line.isdigit()}


def sql(node: Node, database: str, statement: str) -> str:
    target = f"{DATABASES[database]}/{database}"
    return node.edgek("exec", target, "--", "psql", "-U", "postgres", "-qAtc", statement)


def pods(node: Node, app: str) -> list[dict]:
    return node.json("get", "pods", "-l", f"app={app}")["items"]


def ready_on(node: Node, app: str) -> list[str]:
    return [
        pod["spec"]["nodeName"]
        for pod in pods(node, app)
        for condition in pod.get("status", {}).get("conditions", ())
        if (condition["type"], condition["status"]) == ("Ready", "True")
    ]


def answers(node: Node) -> bool:
    return node.run("edgek", "get", "nodes", check=False).returncode == 0


def import_image(node: Node, archive: Path) -> None:
    with archive.open("rb") as file:
        node.edgek("image", "import", "-", stdin=file)


def servers(nodes: Trio) -> dict[int, tuple[str, str]]:
    """Return the database and the host of each PostgreSQL server on these hosts, by process ID."""
    found = {}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # It has ended meanwhile.
            if (process / "comm").read_text() != "postgres\n":
                continue
            if f"NSpid:\t{process.name}\t1\n" not in (process / "status").read_text():
                continue  # It is a child of the server, which is process 1 in its container.
            database = (process / "root/etc/hostname").read_text().partition("-")[0]
            mounts = (process / "mountinfo").read_text()
            for node in nodes:
                if f"{node.state_dir}/" in mounts:
                    found[int(process.name)] = (database, node.name)
    return found
