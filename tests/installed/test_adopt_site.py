"""One command adopts the site of real applications from a typical Docker host, and one undoes that.

With `-s`, it prints what both commands said, and the outages that the visitor saw.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterator

import pytest

from tests.installed.conftest import RUNNING
from tests.site.applications import BY_PROJECT
from tests.site.site import APPS, Site, lacking
from tests.site.typical_host import POOL

pytestmark = [pytest.mark.long, pytest.mark.alone]

SUDO = "SUDO_USER=owner SUDO_UID=1000 SUDO_GID=1000"
CONTAINERS = "docker ps --format '{{.ID}} {{.Image}}' | sort"
POLICIES = "docker inspect --format '{{.Id}} {{.HostConfig.RestartPolicy.Name}}' $(docker ps -aq)"


@pytest.fixture
def site(rigs) -> Iterator[Site]:
    if reason := lacking():
        pytest.skip(reason)
    site = Site(f"test{os.getpid()}-adopt")
    RUNNING.append(site.one)
    yield site
    RUNNING.remove(site.one)
    site.down()


def test_the_site_is_adopted_and_given_back(site):
    site.up_on_typical_host()
    host = site.one
    before = [host.run(command) for command in (CONTAINERS, POLICIES)]
    site.install_edgek()

    switch(site, "edgek adopt --yes")
    host.settle()
    assert not host.run(CONTAINERS)
    check_the_pool(site, "edgek", "adopted")

    host.reboot()
    check_the_data(site)
    host.settle()
    assert not host.run(CONTAINERS)
    check_the_pool(site, "edgek", "rebooted")

    switch(site, "edgek adopt --undo --yes")
    assert [host.run(command) for command in (CONTAINERS, POLICIES)] == before
    assert not [pod for pod in host.get("pods -A")["items"] if is_of_the_site(pod)]
    check_the_pool(site, "docker", "given-back")
    written = {"first", "second", "adopted", "rebooted", "given-back"}
    assert written <= set(host.run(f"ls {POOL}/downloads").split())


def is_of_the_site(pod: dict) -> bool:
    return pod["metadata"]["namespace"] in (*BY_PROJECT, "proxy")


def switch(site: Site, command: str) -> None:
    """Run the command. When it returns, every application serves, with all that it had."""
    began = time.time()
    print(site.one.run(f"{SUDO} {command} 2>&1", timeout_s=1200))
    for project in BY_PROJECT:
        assert not site.missing(project), project
    check_the_data(site)
    for project in BY_PROJECT:
        outages = site.log(project).outages(since=began)
        print(project, "was down for", [round(each.end - each.start) for each in outages], "s")


def check_the_data(site: Site) -> None:
    site.await_writes()
    for project in BY_PROJECT:
        assert not site.missing(project), project


def check_the_pool(site: Site, engine: str, name: str) -> None:
    """Transmission's user appends to every file and makes one, which belongs to the owner."""
    script = f"touch /downloads/{name}; for f in /downloads/*; do [ -d $f ] || echo . >> $f; done"
    site.one.run(
        f"cd {APPS}/torrents; {engine} compose exec -T -u 1000:1000 transmission sh -ec '{script}'"
    )
    assert site.one.run(f"stat -c %U:%G {POOL}/downloads/{name}").strip() == "owner:owner"
