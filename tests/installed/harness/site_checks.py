"""Mishaps on the site of real applications, which its visitor must notice under each engine."""

from __future__ import annotations

import time
from dataclasses import dataclass

from tests.installed.harness.visited_site import acknowledged, missing
from tests.site.applications import BY_PROJECT
from tests.site.images import FIXTURES
from tests.site.site import Site


@dataclass(frozen=True)
class Engine:
    """An engine's commands, which run in a project's folder."""

    name: str
    apply: str
    in_database: str


DOCKER = Engine("docker", "docker compose up -d", "docker compose exec -T db")
EDGEK = Engine("edgek", "edgek apply -f . --wait", "edgek exec -i -n ${PWD##*/} deploy/db --")


def check_a_reboot(site: Site) -> None:
    before = time.time()
    site.one.reboot()
    site.await_writes()
    for project in BY_PROJECT:
        outages = site.log(project).outages(since=before)
        assert outages, project
        assert outages[0].end is not None
        assert not missing(site, project)


def check_deleted_data(site: Site, engine: Engine) -> None:
    category = acknowledged(site, "feeds")[0]
    delete = f"DELETE FROM categories WHERE title = '{category}'"
    site.run("feeds", f"{engine.in_database} psql -U miniflux", delete)
    assert missing(site, "feeds") == {category}

    row, file = acknowledged(site, "blog")[:2]
    client = "sh -c 'MYSQL_PWD=$MARIADB_PASSWORD mariadb -u wordpress wordpress'"
    delete = f"DELETE FROM wp_posts WHERE post_title = '{row}.txt'"
    site.run("blog", f"{engine.in_database} {client}", delete)
    site.run("blog", f"rm data/html/wp-content/uploads/*/*/{file}.txt")
    assert missing(site, "blog") == {row, file}


def check_a_damaging_miniflux(site: Site, engine: Engine) -> None:
    categories = set(acknowledged(site, "feeds"))
    site.publish("miniflux:3", (FIXTURES / "versions/miniflux-damaging.sh").read_text())
    site.run("feeds", f"sed -i s/miniflux:2/miniflux:3/ compose.yaml; {engine.apply}")
    site.await_writes("feeds")
    assert missing(site, "feeds") >= categories


def check_a_damaging_transmission(site: Site, engine: Engine) -> None:
    torrent = acknowledged(site, "torrents")[0]
    site.publish("transmission:5", f"rm -f $(grep -l :{torrent}12: /config/torrents/*)")
    site.run("torrents", f"sed -i s/transmission:4/transmission:5/ compose.yaml; {engine.apply}")
    site.await_writes("torrents")
    assert missing(site, "torrents") == {torrent}


def check_the_names_asked(site: Site) -> None:
    names = site.gateway.names_asked()
    assert "registry.test" in names
    assert not {name for name in names if "." in name and not name.endswith((".test", ".arpa"))}
