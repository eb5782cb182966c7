"""A rig that runs Compose command sequences. As a program, it records Docker's results."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.docker import sequences, table
from tests.docker.sequences import FOLDER, SEQUENCES, Result, Sequence
from tests.installed.harness import cache
from tests.site import layers
from tests.site.gateway import ADDRESS, REGISTRY_PORT
from tests.site.images import Image
from tests.site.registry import Registry
from tests.site.site import APPS, REGISTRY, Site
from tests.support.pods import archives

COMPOSE = "docker-compose=2.40.1"  # Debian 13's is too old for `post_start`.
AT_ONCE = 4
LINE_TIMEOUT_S = 220
ACCOUNTS = {"root": 0, "www-data": 33, "postgres": 999}
ADD_OWNER = f"""
    useradd --create-home --uid 1000 --shell /bin/bash owner
    echo 'owner ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/owner
    loginctl enable-linger owner
    install -d -o owner -g owner {APPS}
"""


class SequenceHost:
    """A host with `docker` or `edgek`, on a network that has only a registry."""

    def __init__(self, name: str, program: str) -> None:
        self.site = Site(name)
        self.host = self.site.one
        self.program = program

    def up(self) -> None:
        self.site.gateway.start()
        self._publish_images()
        self.site.boot(self.host, docker=self.program == "docker")
        self.host.unpack(layers.of_packages("jq").archive, "/")
        self.host.run(ADD_OWNER)
        if self.program == "docker":
            self._install_compose()
        else:
            self._install_edgek()
        self.host.run(f"usermod -aG {self.program} owner")

    def down(self) -> None:
        self.site.down()

    def _publish_images(self) -> None:
        registry = Registry(f"{ADDRESS}:{REGISTRY_PORT}")
        with self.site.gateway.network():
            registry.push("db", "1", _image("1", Cmd=["postgres"]))
            for version in ("1", "2", "broken"):
                registry.push("app", version, _image(version, Entrypoint=["app"], Cmd=["serve"]))

    def _install_compose(self) -> None:
        def download(into: Path) -> None:
            cache.sh("micromamba", "create", "-qyp", into, "-c", "conda-forge", COMPOSE)

        plugins = self.host.path("/usr/local/lib/docker/cli-plugins")
        plugins.mkdir(parents=True)
        shutil.copy(cache._cached("compose", COMPOSE, download) / "bin/docker-compose", plugins)

    def _install_edgek(self) -> None:
        self.site.install_edgek()
        self.host.run(f"edgek host folder {APPS} --keep-owners --trust-edgek")
        for_builds = f'[[registry]]\nlocation = "{REGISTRY}"\ninsecure = true\n'
        self.host.run("cat > /etc/containers/registries.conf.d/test.conf", for_builds)

    def play(self, sequence: Sequence) -> list[Result]:
        """Run a sequence in a new folder, and remove its project afterwards."""
        folder = self.write_files(sequence)
        lines = sequence.lines
        removal = f"docker compose -p {sequence.name} down -t 0 --remove-orphans"
        if self.program == "edgek":
            lines = lines + sequence.edgek_only
            removal = f"edgek delete namespace {sequence.name} --wait=false"
        results = [self.run_line(folder, line) for line in lines]
        self.run_line("/", removal)
        return results

    def write_files(self, sequence: Sequence) -> str:
        """Write a sequence's files as the owner's, and return their folder."""
        parent = APPS if sequence.granted else "/home/owner"
        folder = f"{parent}/{sequence.name}"
        for name, text in sequence.files.items():
            file = self.host.path(f"{folder}/{name}")
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
        self.host.run(f"chown -R owner: {folder}")
        return folder

    def run_line(self, folder: str, line: str) -> Result:
        typed = re.sub(r"\bdocker(?= [a-z])", self.program, line)
        script = shlex.quote((FOLDER / "helpers.sh").read_text() + typed)
        as_owner = f"runuser -u owner -- env -C {folder} XDG_RUNTIME_DIR=/run/user/1000"
        shell = f"timeout -k 5 {LINE_TIMEOUT_S} bash -o pipefail -c {script}"
        done = self.host.attempt(f"{as_owner} {shell}")
        return Result(line, done.returncode, done.stdout, done.stderr)


def _image(version: str, **settings: list[str]) -> Image:
    """Return an image of BusyBox and the table's programs."""
    files = {f"bin/{file.name}": file.read_text() for file in (FOLDER / "programs").iterdir()}
    files["etc/passwd"] = "".join(f"{user}:x:{n}:{n}::/:/bin/sh\n" for user, n in ACCOUNTS.items())
    files["etc/group"] = "".join(f"{user}:x:{n}:\n" for user, n in ACCOUNTS.items())
    busybox = table.busybox_layer()
    base = layers._layer("busybox", archives.digest(busybox), lambda to: to.write_bytes(busybox))
    stack = [base, layers.of_files(files)]
    config = {
        "created": "2026-01-01T00:00:00Z",
        "architecture": cache.sh("dpkg", "--print-architecture").strip(),
        "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": [layer.digest for layer in stack]},
        "history": [{"created_by": "BusyBox"}, {"created_by": "programs"}],
        "config": {"Env": ["PATH=/bin", f"VERSION={version}"], **settings},
    }
    return Image(config, stack)


def record(prefixes: tuple[str, ...]) -> None:
    """Record the sequences whose names start with one of the prefixes, or all."""
    chosen = [SEQUENCES[name] for name in SEQUENCES if name.startswith(prefixes or "")]
    results = sequences.read_recording() if prefixes else {}
    docker = SequenceHost(f"test{os.getpid()}-record", "docker")
    try:
        docker.up()
        ask = "docker version -f '{{.Server.Version}}'; docker compose version --short"
        engine, compose = docker.host.run(ask).split()
        with ThreadPoolExecutor(AT_ONCE) as pool:
            for sequence, played in zip(chosen, pool.map(docker.play, chosen), strict=True):
                results[sequence.name] = played
                for result in played:
                    if result.exit:  # Whoever records must see that it failed for the right reason.
                        print(f"{sequence.name}: {result.line}\n  {result.stderr[-200:].strip()}")
    finally:
        docker.down()
    sequences.write_recording(results, f"Docker {engine} and Compose {compose}")


if __name__ == "__main__":
    record(tuple(sys.argv[1:]))
