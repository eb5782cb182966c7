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


def test_a_detached_run_beside_a_service_whose_secret_is_unset(node: Node, tmp_path: Path) -> None:
    def edgek(line: str, code: int = 0) -> str:
        done = node.run("env", "-C", str(tmp_path), "edgek", *line.split(), check=False)
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    service = "image: 'localhost/edgek-hello:1', entrypoint: [env], stop_grace_period: 0s"
    (tmp_path / "compose.yaml").write_text(
        f"name: lab\nservices:\n  tools: {{{service}}}\n  mail: {{{service}, secrets: [key]}}\n"
        "secrets: {key: {environment: UNSET_KEY}}"
    )
    try:
        edgek("compose run -d -it --name shell1 tools sh")
        assert "uid=" in edgek("compose exec tools id")
        assert "uid=" in edgek("exec shell1 id")
        assert "not found" in edgek("get secret key -n lab", 1)
        assert "leave out -t" in edgek("stop -t 60 shell1", 1)
        assert edgek("stop shell1") == "shell1\n"
        assert "Exited" in edgek("ps -a -f name=shell1")
        assert "#" in edgek("logs -f --tail 5 shell1")  # the shell's prompt
        edgek("compose down")
    finally:
        node.edgek("delete", "namespace", "lab", "--ignore-not-found")


def test_no_deps_needs_no_secret_of_a_dependency_and_a_detached_shell_waits(
    node: Node, tmp_path: Path
) -> None:
    def edgek(line: str, code: int = 0) -> str:
        done = node.run("env", "-C", str(tmp_path), "edgek", *line.split(), check=False)
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    service = "image: 'localhost/edgek-hello:1', entrypoint: [env], stop_grace_period: 0s"
    (tmp_path / "compose.yaml").write_text(
        f"name: desk\nservices:\n  tools: {{{service}, depends_on: [mail]}}\n"
        f"  mail: {{{service}, secrets: [key]}}\nsecrets: {{key: {{environment: UNSET_KEY}}}}"
    )
    try:
        assert "UNSET_KEY is not set" in edgek("compose create tools", 1)
        edgek("compose run -d --no-deps --name shell2 tools sh")
        edgek("compose up --no-start --no-deps tools")
        assert "not found" in edgek("get secret key -n desk", 1)
        assert "uid=" in edgek("exec shell2 id")
    finally:
        node.edgek("delete", "namespace", "desk", "--ignore-not-found")
