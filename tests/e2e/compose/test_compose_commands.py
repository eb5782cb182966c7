"""A project's life under `edgek compose`. The comparison with Docker is in tests/installed."""

from __future__ import annotations

from pathlib import Path

from tests.e2e.conftest import Node

PROJECT = """
name: smoke
services:
  my_app:
    image: localhost/edgek-hello:1
    stop_grace_period: 0s
    volumes: [data:/data]
volumes: {data: {}}
"""


def test_up_exec_run_and_down(node: Node, tmp_path: Path) -> None:
    def compose(*arguments: str, stdin: str = "") -> str:
        in_folder = ("env", "-C", str(tmp_path))
        return node.run(*in_folder, "edgek", "compose", *arguments, input=stdin).stdout

    (tmp_path / "compose.yaml").write_text(PROJECT)
    try:
        compose("up", "-d")
        compose("exec", "-T", "my_app", "sh", "-c", "cat > /data/rows", stdin="ada\n")
        assert compose("run", "--rm", "--entrypoint", "cat", "my_app", "/data/rows") == "ada\n"
        compose("down")
        assert not node.json("get", "pods", "-n", "smoke")["items"]
    finally:
        node.edgek("delete", "namespace", "smoke", "--ignore-not-found")
