"""A site of real applications on rigs, under Docker or edgek, with a visitor who keeps writing.

All its state is in files, so any process finds a running site by its name.
"""

from __future__ import annotations

import json
import re
import shutil
import sys
import time
from collections.abc import Callable
from pathlib import Path

from tests.installed.harness import environments, rig
from tests.installed.harness.cache import RigError, sh
from tests.installed.harness.host import PATIENCE_S, TIMEOUT_S, Host
from tests.site import images, photos, typical_host
from tests.site.applications import BY_PROJECT, CLIENTS, FAILURES, WordPress
from tests.site.gateway import ADDRESS, REGISTRY_NAME, REGISTRY_PORT, Gateway
from tests.site.nas import Nas, Switch
from tests.site.registry import Registry
from tests.site.visitor import Log, Write
from tests.support.polling import until

APPS = "/home/owner/apps"
PROJECTS = (*BY_PROJECT, "proxy")
REGISTRY = f"{REGISTRY_NAME}:{REGISTRY_PORT}"


def lacking() -> str:
    """Say why this machine cannot run a site, or nothing if it can."""
    for program in ("docker-registry", "dnsmasq"):
        if not shutil.which(program):
            return f"a site needs {program}"
    return rig.lacking()


class Site:
    def __init__(self, name: str) -> None:
        self.name = name
        self.gateway = Gateway(f"{name}-lan")
        self.one = Host(f"{name}-one", number=12)
        self.two = Host(f"{name}-two", number=13)
        self.nas = Nas(f"{name}-nas")

    def exists(self) -> bool:
        return self.gateway.folder.exists()

    def up(self, docker: bool = False, second_host: bool = False) -> None:
        """Start the projects on `one`, and return when the visitor has written to each."""
        self.prepare(docker, second_host)
        if docker:
            self.run_under_docker()
        else:
            self.install_edgek()
            self.run_under_edgek()
        self.install_wordpress()
        self.start_visitor()

    def up_on_typical_host(self) -> None:
        """Start the projects under Docker, on a host that is set up as typical_host.py says."""
        self.prepare(docker=True)
        typical_host.set_up(self.one, APPS, REGISTRY)
        self.one.run("docker network create proxy")
        for project in PROJECTS:
            if project == typical_host.STACK:
                typical_host.deploy_stack(self.one, APPS)
            else:
                self.run(project, "docker compose up -d")
        self.install_wordpress()
        self.start_visitor()

    def down(self) -> None:
        for part in (self.one, self.two, self.nas, self.gateway):
            part.down()

    def prepare(self, docker: bool = False, second_host: bool = False) -> None:
        """Fill the registry, boot the hosts, and put the projects' files on `one`."""
        if reason := lacking():
            raise RigError(reason)
        if self.exists():
            raise RigError(f"{self.name} exists: run scripts/site down --name {self.name}")
        images.fill_cache()
        self.gateway.start()
        for name, recipe in images.RECIPES.items():
            self.publish(f"{name}:{recipe.tag}")
        self.boot(self.one, docker)
        if second_host:
            self.boot(self.two)
        archive = self.gateway.folder / "projects.tar"
        sh("tar", "-C", images.FIXTURES / "projects", "-cf", archive, ".")
        self.one.run("useradd --create-home --uid 1000 owner")
        self.one.unpack(archive, APPS)
        self.one.run(f"chown -R owner: {APPS}")

    def boot(self, host: Host, docker: bool = False) -> None:
        """Boot an empty host on the site's network, with settings for the site's registry."""
        hostname = host.name.removeprefix(f"{self.name}-")
        host.up(self.gateway.name, hostname, docker)
        self.gateway.add_host(host.address)
        if self.nas.folder.exists():
            self._prepare_for_backups(host)
        settings = f'registries_insecure = ["{REGISTRY}"]\n'
        host.run("mkdir -p /etc/edgek; cat > /etc/edgek/agent.toml", settings)
        if docker:
            settings = json.dumps({"insecure-registries": [REGISTRY]})
            host.run("cat > /etc/docker/daemon.json; systemctl restart docker", settings)

    def add_nas(self) -> None:
        """Start the NAS. Root on each host, also on a later one, can log in there."""
        self.nas.start(Switch.of_rig(self.gateway))
        for host in (self.one, self.two):
            if host.folder.exists():
                self._prepare_for_backups(host)

    def _prepare_for_backups(self, host: Host) -> None:
        with images.backup_programs().archive.open("rb") as files:
            sh(*host.command("tar", "-C", "/", "--skip-old-files", "-x"), stdin=files)
        self.nas.admit(host, "root")
        host.sync()

    def add_photos(self, files: int, docker: bool = False) -> None:
        """Start the project `photos` with so many thumbnails, and let the visitor write to it."""
        compose = (images.FIXTURES / "photos/compose.yaml").read_text()
        self.one.run(f"mkdir {APPS}/photos; cat > {APPS}/photos/compose.yaml", compose)
        photos.make_library(self.one.path(f"{APPS}/photos/data"), files)
        up = "docker compose up -d" if docker else "edgek compose up -d --yes"
        self.one.run(
            f"cd {APPS}/photos; chown -R owner: .; {up}", timeout_s=TIMEOUT_S + files / 100
        )
        self.start_visitor("photos")

    def install_edgek(self) -> None:
        environments.install(self.one)
        if self.two.folder.exists():
            environments.install(self.two, "--join -", self.one.run("edgek token create"))

    def run_under_docker(self) -> None:
        self.one.run("docker network create proxy")
        for project in PROJECTS:
            self.run(project, "docker compose up -d")

    def run_under_edgek(self) -> None:
        for project in PROJECTS:
            self.run(project, "edgek compose up -d --yes")
        self.one.settle()

    def run(self, project: str, script: str, stdin: str = "") -> str:
        """Run a script as root in a project's folder on `one`."""
        return self.one.run(f"cd {APPS}/{project}; {script}", stdin)

    def install_wordpress(self) -> None:
        self._retry(WordPress(self.gateway.hosts).install, "WordPress's set-up")

    def start_visitor(self, *projects: str) -> None:
        for project in projects or BY_PROJECT:
            self._retry(CLIENTS[project](self.gateway.hosts).read, project)
        self.one.sync()  # A power cut must not undo the set-up.
        for project in projects or BY_PROJECT:
            log = self._log_file(project)
            log.touch(exist_ok=False)
            visitor = [sys.executable, "-m", "tests.site.visitor", project, str(log)]
            self.gateway.spawn("visitor", *visitor, str(self.gateway.hosts))
        self.await_writes(*projects)

    def visited(self) -> list[str]:
        """Return the projects to which the visitor writes."""
        return [project for project in CLIENTS if self._log_file(project).exists()]

    def _retry(self, call: Callable[[], object], what: str) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        with self.gateway.network():
            while True:
                try:
                    call()
                    return
                except FAILURES as failure:
                    if time.monotonic() > deadline:
                        raise RigError(f"waited in vain for {what}: {failure}") from failure
                time.sleep(1)

    def publish(self, reference: str, before_start: str = "") -> str:
        """Push a new version such as `miniflux:3`, or move a tag to one, and return its digest.

        Its containers run the shell script `before_start` at each start."""
        name, _, tag = reference.partition(":")
        if name not in images.RECIPES or not re.fullmatch(r"\w[\w.-]*", tag, re.ASCII):
            raise RigError(f"{reference} is not IMAGE:TAG with one of {', '.join(images.RECIPES)}")
        image = images.build(name, before_start)
        with self.gateway.network():
            return Registry(f"{ADDRESS}:{REGISTRY_PORT}").push(name, tag, image)

    def _log_file(self, project: str) -> Path:
        return self.gateway.folder / f"{project}.jsonl"

    def log(self, project: str) -> Log:
        if not self._log_file(project).exists():
            raise RigError(f"the visitor of {self.name} has not started")
        return Log.read(self._log_file(project))

    def await_writes(self, *projects: str) -> None:
        """Wait until these applications, or all, have acknowledged a write that was sent later."""
        now = time.time()
        for project in projects or self.visited():
            until(
                lambda p=project: self.log(p).acknowledged(now), f"a write to {project}", PATIENCE_S
            )

    def missing(self, project: str) -> list[Write]:
        """Return the acknowledged writes that the application lacks. It must be serving."""
        acknowledged = self.log(project).acknowledged()  # First, since the visitor goes on.
        with self.gateway.network():
            try:
                stored = CLIENTS[project](self.gateway.hosts).read()
            except FAILURES as failure:
                raise RigError(f"{project} cannot be read: {failure}") from failure
        return [write for write in acknowledged if write.name not in stored]
