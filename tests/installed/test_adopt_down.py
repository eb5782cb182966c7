"""After `docker compose down`, edgek starts no project empty unasked, and `adopt` takes it over."""

from __future__ import annotations

import re

import pytest

from tests.installed.harness import cache, environments
from tests.installed.harness.adopting import at_a_terminal, printed_command
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

SHOP = "/home/pi/shop"
DROPPED = "/etc/edgek/notes.yaml"
SHOP_FILE = """
services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: x}
    volumes: ["db:/var/lib/postgresql/data", "named:/named", "old:/old"]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s, retries: 60}
  own: {build: ., stop_signal: SIGKILL, entrypoint: [sleep, 1d]}
volumes: {db: , named: {name: pictures}, old: {external: true}}
"""
NOTES_FILE = """
services:
  app:
    image: postgres:17
    stop_signal: SIGKILL
    entrypoint: [sh, -c, "test -e /notes/broken && exit 3; exec sleep 1d"]
    volumes: ["notes:/notes"]
volumes: {notes: }
"""
PSQL = "/usr/lib/postgresql/17/bin/psql -Atq 'host=127.0.0.1 user=postgres password=x' -c"


def sql(host: Host, engine: str, statement: str) -> list[str]:
    return host.run(f"cd {SHOP}; {engine} compose exec -T db {PSQL} '{statement}'").split()


def refusal(host: Host, script: str) -> str:
    done = host.attempt(script)
    assert done.returncode == 1, done.stdout + done.stderr
    assert "nothing was changed" in done.stderr
    return done.stderr


def leave_in_docker(host: Host, name: str) -> str:
    """Run a project in Docker, write a note, and take it down. Return its folder."""
    folder = f"/home/pi/{name}"
    host.run(f"mkdir {folder}; cat > {folder}/compose.yaml", NOTES_FILE)
    host.run(f"""cd {folder}; docker compose up -d
        docker compose exec -T app sh -c 'echo note > /notes/a'; docker compose down""")
    return folder


@pytest.fixture(scope="module")
def pi(boot):
    pi = boot("pi", docker=True)
    with cache.postgres().open("rb") as data:
        cache.sh(*pi.command("docker", "load"), stdin=data)
    pi.run(f"useradd -m pi; mkdir {SHOP}; cat > {SHOP}/compose.yaml", SHOP_FILE)
    pi.run(f"cat > {SHOP}/Dockerfile", "FROM postgres:17\nENV OWN=1\n")
    pi.run(f"docker volume create old; cd {SHOP}; docker compose up --wait")
    sql(pi, "docker", "create table t as select generate_series(1, 1000) n")
    pi.run(f"""cd {SHOP}; docker compose exec -T db sh -c 'echo 1 > /named/a; echo 2 > /old/b'
        docker compose down""")
    environments.install(pi)
    pi.run("usermod -aG edgek pi")
    return pi


@pytest.mark.parametrize(
    "command",
    [
        "edgek compose up -d",
        "edgek compose up -d --yes",
        "edgek compose --dry-run up -d",
        "edgek compose create",
        "edgek compose run --rm db true",
        "edgek apply -f .",
        f"runuser -l pi -c 'cd {SHOP} && edgek compose up -d'",  # It cannot use Docker.
    ],
)
def test_a_script_is_refused(pi, command):
    said = refusal(pi, f"cd {SHOP}; {command}")
    assert "Docker has the volumes shop_db, pictures, old" in said
    assert not pi.get("pvc -A")["items"]


def test_the_printed_command_starts_docker_and_brings_every_row(pi):
    pi.run("systemctl stop docker.socket docker.service")
    said = refusal(pi, f"cd {SHOP}; edgek compose up -d --wait")
    print(f"\n{said}")
    print(pi.run(f"cd {SHOP}; {printed_command(said, 'take the project over')}", timeout_s=600))
    assert sql(pi, "edgek", "select count(*) from t") == ["1000"]
    assert pi.run(f"cd {SHOP}; edgek compose exec -T db cat /named/a /old/b") == "1\n2\n"
    assert not pi.run("docker ps -aq")
    pi.settle()


def test_undo_gives_docker_the_newer_rows_once_its_doubt_is_accepted(pi):
    sql(pi, "edgek", "insert into t values (1001)")
    pi.run("edgek project snapshot shop")
    refused = pi.attempt("edgek adopt --undo --yes shop", "y\n")
    print(f"\n{refused.stdout}")
    assert refused.returncode == 1
    assert sql(pi, "edgek", "select count(*) from t") == ["1001"]

    print(pi.run(printed_command(refused.stdout, "accept"), timeout_s=600))

    assert not pi.run("docker ps -aq")
    pi.run(f"cd {SHOP}; docker compose up --wait")
    assert sql(pi, "docker", "insert into t values (1002); select count(*) from t") == ["1002"]
    pi.run(f"cd {SHOP}; docker compose down")
    until(lambda: not pi.get("pods,pvc -n shop")["items"], "edgek to let go", PATIENCE_S)


def test_nothing_starts_on_what_a_killed_take_over_has_copied(pi):
    pi.run(f"""edgek adopt --yes {SHOP} > /var/said &
        until grep -q 'first copy' /var/said; do sleep 0.05; done; kill -9 $!""")
    said = refusal(pi, f"cd {SHOP}; edgek compose up -d")
    assert "has not finished copying" in said
    pi.run(re.search("discard that copy with `(.*)`", said)[1])
    pi.run("edgek delete pvc -n shop --all")  # It may have begun the external one.
    until(lambda: not pi.get("pvc -n shop")["items"], "the claims to go", PATIENCE_S)


def test_a_person_declines_and_then_takes_the_data_over(pi):
    up = f"cd {SHOP}; {at_a_terminal('edgek compose up -d --wait')}"
    assert pi.attempt(up, "n\n").returncode == 1
    assert not pi.get("pvc -A")["items"]
    pi.run(up, "k\ny\n", timeout_s=600)
    assert sql(pi, "edgek", "select count(*) from t") == ["1002"]


def test_a_dropped_project_waits_until_it_is_started_empty(pi):
    folder = leave_in_docker(pi, "notes")
    until(lambda: "notes_notes" in pi.run("cat /run/edgek-docker/*"), "the list", PATIENCE_S)
    pi.run("edgek image push postgres:17")
    pi.run(f"cp {folder}/compose.yaml {DROPPED}")
    until(lambda: "notes_notes" in pi.attempt("edgek status").stdout, "the wait", PATIENCE_S)
    status = " ".join(pi.attempt("edgek status").stdout.split())
    print(f"\n{status}")
    assert "Unsettled" in status
    assert not pi.get("pods,pvc -n notes")["items"]

    step = "edgek apply -f . -p notes --switch-data docker:notes_notes=notes"
    assert step in status
    pi.run(f"cd {folder}; {step}; touch {DROPPED}")

    pi.settle()
    assert pi.run("edgek compose -p notes exec -T app ls /notes") == ""
    assert pi.run("cat /var/lib/docker/volumes/notes_notes/_data/a") == "note\n"


@pytest.mark.parametrize("verb", ["compose -p notes restart", "compose -p notes start"])
def test_a_service_that_ends_at_once_fails_the_command(pi, verb):
    pi.attempt("edgek compose -p notes exec -T app touch /notes/broken")
    done = pi.attempt(f"edgek {verb}")
    assert done.returncode == 1
    assert "service app failed: it exited (3)" in done.stderr
