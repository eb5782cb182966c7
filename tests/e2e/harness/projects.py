"""Compose projects on real hosts, and the commands that run them."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

from tests.e2e.conftest import Node
from tests.support.pods import archives
from tests.support.pods.podman_host import root_archive

# Each round adds an upload, and then its row. A start notes how many the data had of each.
COMPOSE = """\
services:
  web:
    image: localhost/diary:1
    restart: always
    stop_grace_period: 0s
    command:
      - sh
      - -c
      - |
        exec 3>>/db/rows
        echo $$MARK $$(wc -l </db/rows) $$(ls /uploads | wc -l) >/found
        rm -f /uploads/*; : >/db/rows; n=0
        while :; do n=$$((n+1)); : >/uploads/$$n; echo $$n >&3; sleep 0.05; done
    volumes: ["db:/db", "uploads:/uploads"]
volumes: {db: {}, uploads: {}}
"""


def found(node: Node) -> list[str]:
    command = "edgek", "exec", "-n", "diary", "deploy/web", "--", "cat", "/found"
    return node.run(*command, check=False).stdout.split()


RUN = "exec sleep 9999"


def shell(script: str, **keys: object) -> dict:
    """Return a service that runs a script."""
    usual = {"image": "localhost/edgek-hello:1", "stop_grace_period": "0s"}
    return {**usual, "entrypoint": ["sh", "-c", script], **keys}


class Project:
    def __init__(self, host: Node, name: str) -> None:
        self.host = host
        self.folder = host.projects_dir / name
        self.folder.mkdir()

    def write(self, **services: dict) -> None:
        text = json.dumps({"services": services, "volumes": {"data": {}}})
        (self.folder / "compose.yaml").write_text(text)

    def edgek(self, command: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        done = self.host.run("edgek", *command.split(), cwd=self.folder, input="", check=False)
        print(f"$ {command}\n{done.stdout}{done.stderr}")
        assert done.returncode == code, done.stderr
        return done

    def load(self, tag: str, version: str, then: str, **config: object) -> dict:
        """Import an image that adds its version to the data, and return its service."""
        name = f"localhost/{self.folder.name}:{tag}"
        root = root_archive()
        about = json.loads(archives.config(root, version))
        about["config"] = {"Cmd": ["sh", "-c", f"echo {version} >>/data/versions; {then}"]}
        about["config"] |= config
        manifest = [{"Config": "app.json", "Layers": ["app.tar"], "RepoTags": [name]}]
        files = {"manifest.json": json.dumps(manifest), "app.json": json.dumps(about)}
        parts = {file: text.encode() for file, text in files.items()} | {"app.tar": root}
        (self.folder / "image.tar").write_bytes(archives.tar(parts))
        self.edgek("image import image.tar")
        return {"image": name, "stop_grace_period": "0s", "volumes": ["data:/data"]}

    def versions(self) -> set[str]:
        return set(self.edgek("compose exec -T app cat /data/versions").stdout.split())


WIKI = """\
services:
  web:
    image: localhost/diary:1
    restart: always
    stop_grace_period: 0s
    command: [sh, -c, "while :; do date +%s >>/rows/log; sleep 0.2; done"]
    volumes: ["./rows:/rows"]
    x-edgek: {data: {/rows: true}, replica: {interval: 1h}}
"""


def import_image(node: Node, top: Path, mark: str) -> None:
    archive = top / "image.tar"
    archive.write_bytes(archives.docker("localhost/diary:1", mark=mark))
    with archive.open("rb") as image:
        node.edgek("image", "import", "-", stdin=image)
