"""A pipe or a device in the place of a file that edgek finds by itself, or that a file names."""

import os
import subprocess
import sys

import pytest

WEB = "services:\n  web:\n    image: nginx\n"
SECRET = WEB + "    secrets: [key]\nsecrets: {key: {file: special}}\n"
CONFIG = WEB + "    configs: [site]\nconfigs: {site: {file: special}}\n"
# The name of the special file, and the files beside it.
CASES = {
    "include": ("special", {"compose.yaml": "include: [special]\n" + WEB}),
    "extends": ("special", {"compose.yaml": WEB + "    extends: {file: special, service: a}\n"}),
    "env_file": ("special", {"compose.yaml": WEB + "    env_file: special\n"}),
    "secret": ("special", {"compose.yaml": SECRET}),
    "config": ("special", {"compose.yaml": CONFIG}),
    "dotenv": (".env", {"compose.yaml": WEB}),
    "compose": ("compose.yaml", {}),
    "override": ("compose.override.yaml", {"compose.yaml": WEB}),
    "kustomization": ("kustomization.yaml", {}),
    "resource": ("special", {"kustomization.yaml": "resources: [special]\n"}),
    "overlay": ("overlay.yaml", {}),
    "base": ("app.py", {"overlay.yaml": "base: app.py\n"}),
    "values": ("special", {"overlay.yaml": "base: app.py\nvaluesFiles: [special]\n", "app.py": ""}),
}


def render(folder):
    """Run `edgek render` on a folder, with no agent."""
    environment = {**os.environ, "EDGEK_SOCKET": str(folder / "none.sock")}
    argv = [sys.executable, "-m", "edgek.cli.main", "render", "-f", str(folder)]
    return subprocess.run(argv, env=environment, capture_output=True, text=True, timeout=60)


@pytest.mark.parametrize("case", CASES)
def test_a_pipe_without_a_writer_is_refused(tmp_path, case):
    special, others = CASES[case]
    os.mkfifo(tmp_path / special)
    for name, text in others.items():
        (tmp_path / name).write_text(text)
    done = render(tmp_path)
    assert done.returncode == 1
    assert special in done.stderr
    assert "not a regular file" in done.stderr


def test_a_device_is_refused_but_the_null_device_is_an_empty_file(tmp_path):
    (tmp_path / "compose.yaml").write_text(WEB + "    env_file: [/dev/null, /dev/zero]\n")
    said = render(tmp_path).stderr
    assert "/dev/zero: it is a device, not a regular file" in said
    assert "/dev/null" not in said


def test_a_program_may_feed_the_env_file_through_a_pipe(tmp_path):
    (tmp_path / "compose.yaml").write_text(WEB.replace("nginx", "nginx:${TAG}"))
    os.mkfifo(tmp_path / ".env")
    with subprocess.Popen(["sh", "-c", "(sleep 3; echo TAG=fed) > .env"], cwd=tmp_path) as writer:
        try:
            assert "nginx:fed" in render(tmp_path).stdout
        finally:
            writer.kill()
