"""On the real site, `edgek compose` alone installs, dumps, loads and upgrades the applications."""

from __future__ import annotations

import pytest

from tests.installed.harness.visited_site import acknowledged, missing, site  # noqa: F401
from tests.site.images import FIXTURES
from tests.site.site import Site

pytestmark = pytest.mark.long

IN_DB = "edgek compose exec -T db"
MARIADB = IN_DB + " sh -c 'MYSQL_PWD=$MARIADB_PASSWORD {} -u wordpress wordpress'"


def test_the_commands_of_the_applications_manuals(site):  # noqa: F811
    site.up()  # Each project takes one `up`, and WordPress is installed anew.
    assert site.run("blog/data", "edgek compose ps --services").split() == ["db", "wordpress"]
    reload_postgresql(site)
    reload_mariadb(site)
    upgrade_wordpress(site)
    upgrade_miniflux_in_vain(site)
    site.one.settle()


def test_a_major_upgrade_of_postgresql_and_its_way_back_by_hand(site):  # noqa: F811
    site.prepare()
    site.install_edgek()
    site.run("feeds", "edgek compose up -d --yes --wait")
    # This leaves miniflux with an undone attempt, whose number the database's next one gets too.
    site.publish("miniflux:2", "exit 1")
    site.run("feeds", "edgek compose pull && ! edgek compose up -d && edgek project dismiss")
    site.publish("postgres:18", "cd /var/lib/postgresql/data; [ ! -e of-17 ] || touch spoiled")
    sql = f"{IN_DB} psql -v ON_ERROR_STOP=1 -qAt -U miniflux"
    upgrade = f"""
        set -e; exec 2>&1
        {sql} -c 'CREATE TABLE versions AS SELECT 17 AS major'
        {IN_DB} pg_dump -U miniflux > ../feeds.sql
        edgek compose down
        touch data/of-17
        mv data data.17
        mkdir data
        sed -i s/postgres:17/postgres:18/ *compose.y*ml
        edgek compose up -d --wait db
        until {IN_DB} pg_isready -h 127.0.0.1; do sleep 1; done
        {sql} < ../feeds.sql
        {sql} -c 'UPDATE versions SET major = 18'
        edgek compose up -d
        edgek why deploy/db -n feeds || true
        edgek compose down
    """
    said = site.run("feeds", upgrade)
    assert "that empties" in said
    assert "the phase is Probation" in said
    back = """
        set -e; exec 2>&1
        mv data data.18
        mv data.17 data
        sed -i s/postgres:18/postgres:17/ *compose.y*ml
        edgek compose up -d --wait
    """
    said = site.run("feeds", back)
    assert "postgres:17 is an earlier version" in said
    assert "that empties" in said
    assert "postgres:17" in site.run("feeds", "edgek compose ps db")
    assert site.run("feeds", sql, "SELECT major FROM versions") == "17\n"
    site.run("feeds", "test -e data/of-17 && test ! -e data/spoiled")


def reload_postgresql(site: Site) -> None:  # noqa: F811
    """Load a dump into a new data folder, as for a new major version."""
    script = f"""
        set -e
        edgek compose stop miniflux
        {IN_DB} pg_dump -U miniflux > ../feeds.sql
        edgek compose down && tar czf ../feeds.tgz data
        test ! -e data/postmaster.pid
        rm -r data
        mkdir data
        edgek compose up -d --wait db
        until {IN_DB} pg_isready -h 127.0.0.1; do sleep 1; done
        {IN_DB} psql -v ON_ERROR_STOP=1 -U miniflux < ../feeds.sql
        edgek compose up -d
    """
    site.run("feeds", script)
    site.await_writes("feeds")
    assert not missing(site, "feeds")


def reload_mariadb(site: Site) -> None:  # noqa: F811
    script = f"""
        set -e
        edgek compose stop wordpress
        {MARIADB.format("mariadb-dump")} > ../blog.sql
        echo 'DROP TABLE wp_posts' | {MARIADB.format("mariadb")}
    """
    site.run("blog", script)
    assert "wp_posts\n" not in site.run("blog", MARIADB.format("mariadb"), "SHOW TABLES")
    site.run("blog", f"{MARIADB.format('mariadb')} < ../blog.sql && edgek compose start")
    site.await_writes("blog")
    assert not missing(site, "blog")


def upgrade_wordpress(site: Site) -> None:  # noqa: F811
    site.publish("wordpress:6", "echo the new version starts")
    site.run("blog", "edgek compose pull")
    assert "the new version" not in site.run("blog", "edgek compose logs wordpress")
    site.run("blog", "edgek compose up -d")
    assert "the new version" in site.run("blog", "edgek compose logs wordpress")
    assert "--before-update" in site.run("blog", "edgek project history 2>&1")
    assert site.run("blog", "edgek compose exec -u www-data wordpress id -u") == "33\n"
    site.await_writes("blog")
    assert not missing(site, "blog")


def upgrade_miniflux_in_vain(site: Site) -> None:  # noqa: F811
    """Pull a version that damages the data and exits, and then one that works."""
    before = set(acknowledged(site, "feeds"))
    damage = (FIXTURES / "versions/miniflux-damaging.sh").read_text()
    site.publish("miniflux:2", f"{damage}\necho the migration failed; exit 1")
    said = site.run("feeds", "edgek compose pull && edgek compose up -d 2>&1 || echo exit $?")
    assert "the migration failed" in said
    assert said.endswith("exit 1\n")
    site.await_writes("feeds")
    assert missing(site, "feeds").isdisjoint(before)

    site.publish("miniflux:2")
    site.run("feeds", "edgek compose pull && edgek compose up -d && edgek project dismiss")
    site.await_writes("feeds")
    assert missing(site, "feeds").isdisjoint(before)
