"""The major upgrade of PostgreSQL by dump and load, as its manuals describe it."""

from __future__ import annotations

import re
import shlex

import pytest

from tests.installed.harness import cache, environments

pytestmark = [pytest.mark.long, pytest.mark.timeout(1500)]

COMPOSE = """
services:
  db:
    image: postgres:15
    restart: always
    environment: {POSTGRES_PASSWORD: x}
    healthcheck: {test: pg_isready -U postgres, interval: 2s, retries: 60}
    volumes: ["SOURCE:/var/lib/postgresql/data"]
volumes: {tables: {}}
"""
PSQL = "edgek compose exec -T db psql -qAtU postgres"
EDIT_TAG = "sed -i s/postgres:15/postgres:17/ compose.yaml"
# For each project, where its data is, and how the owner gets rid of the old cluster.
WAYS = {
    "moved": ("./data", "edgek compose down; sudo mv data data.old; mkdir data"),
    "emptied": ("./data", "edgek compose down; sudo find data -mindepth 1 -delete"),
    "removed": ("tables", "edgek compose down -v"),
}


@pytest.mark.parametrize("has_tried", [True, False], ids=["after-a-try", "at-once"])
def test_dump_and_load(boot, has_tried):
    host = boot("pgtried" if has_tried else "pgmajor")
    environments.install(host)
    for image in (cache.postgres("15", "bookworm"), cache.postgres()):
        with image.open("rb") as archive:
            cache.sh(*host.command("edgek", "image", "import", "-"), stdin=archive)
    host.run("useradd -m -G edgek pi; echo 'pi ALL=NOPASSWD: ALL' > /etc/sudoers.d/pi")
    for project in WAYS:
        upgrade(host, project, has_tried)


def upgrade(host, project, has_tried):
    def run(line, code=0, keys=""):
        script = shlex.quote(f"set -e; mkdir -p ~/{project}; cd ~/{project}; {line}")
        done = host.attempt(f"su pi -c {script} 2>&1", keys, timeout_s=400)
        print(f"{project}$ {line}\n{done.stdout}")
        assert done.returncode == code, done.stdout
        return done.stdout

    source, clear = WAYS[project]
    run("cat > compose.yaml", keys=COMPOSE.replace("SOURCE", source))
    run("edgek compose up --wait --yes")
    run(f"{PSQL} -c 'create table t as select 42'")
    if has_tried:
        assert "incompatible" in run(f"{EDIT_TAG}; edgek compose up -d", 1)
        run("until edgek compose exec -T db pg_isready; do sleep 1; done")
    run("edgek compose exec -T db pg_dumpall -U postgres > dump.sql")
    run(f"{clear}; {EDIT_TAG}")
    if has_tried:
        refusal = run("edgek compose up -d", 1)
        assert "nothing was changed" in refusal
        if project == "emptied":
            assert "on empty data" in run("script -qec 'edgek compose up -d'", keys="r\n")
        else:
            run(re.search("edgek compose up --retry.*", refusal)[0])
    run("edgek compose up --wait")
    run(f"{PSQL} < dump.sql")
    assert run(f"{PSQL} -c 'table t' -c 'show server_version'").startswith("42\n17.")
    run("edgek compose down")
