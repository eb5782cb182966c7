"""Four images under one tag, in Debian's registry, for a Compose project with PostgreSQL.

A writer on the second host adds rows through the application, and logs each one that was
acknowledged. `pytest -s` shows the downtimes and the registry's requests.
"""

from __future__ import annotations

import itertools
import json
import re
import shutil
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, hosts
from tests.e2e.harness.updates import REGISTRY, application, push, running
from tests.installed.harness import cache
from tests.support.polling import until

DEADLINE_S, BEYOND_S = 15, 10
PROJECT = f"""
name: notes
x-checks: &checks {{interval: 1s, timeout: 10s}}
services:
  app:
    image: {REGISTRY}/app:latest
    restart: unless-stopped
    init: true
    ports: ["8080:8000"]
    environment: {{PGHOST: db, PGUSER: postgres, PGPASSWORD: sesame}}
    healthcheck: {{test: "psql -c 'select note from notes limit 1'", <<: *checks}}
    depends_on: {{db: {{condition: service_healthy}}}}
  db:
    image: {REGISTRY}/postgres:17
    restart: unless-stopped
    environment: {{POSTGRES_PASSWORD: sesame}}
    volumes: [data:/var/lib/postgresql/data]
    healthcheck: {{test: pg_isready -h 127.0.0.1, <<: *checks}}
volumes:
  data:
"""
QUICK = """
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: quick, namespace: notes}
spec: {targets: {selector: {}}, rollback: {probation: 3s, data: Restore}}
"""
WRITER = """
for n in $(seq 100000); do
  version=$(curl -sfm2 "$0/cgi-bin/add?$n") && [ -n "$version" ] && echo $n $version $(date +%s.%N)
  sleep 0.1
done
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.alone,
    pytest.mark.timeout(600),
    pytest.mark.skipif(
        not all(map(shutil.which, ("debootstrap", "docker-registry", "skopeo"))),
        reason="needs debootstrap, docker-registry and skopeo",
    ),
]


@pytest.fixture
def two() -> Iterator[tuple[Node, ...]]:
    with hosts(2, "tags", f"--flag=--registries-insecure={REGISTRY}") as nodes:
        yield nodes


def test_a_bad_image_is_undone_with_every_row(two: tuple[Node, ...], tmp_path: Path) -> None:
    first, second = two
    acknowledged, asked = tmp_path / "rows", tmp_path / "requests"
    storage = {"filesystem": {"rootdirectory": str(tmp_path / "registry")}}
    settings = tmp_path / "registry.yaml"
    settings.write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": REGISTRY}})
    )

    def publish(version: str, migration: str = "select") -> None:
        push(first, application(tmp_path / "app.tar", version, migration), "app:latest")

    def rows() -> list[list[str]]:
        return [line.split() for line in acknowledged.read_text().split("\n")[:-1]]

    def requests() -> Counter[str]:
        """By method, repository and kind, without those of the pushes."""
        lines = (line for line in asked.read_text().splitlines() if "skopeo" not in line)
        found = (re.search(r'"(\w+ /v2/\S*?)(:[0-9a-f]{64})? HTTP', line) for line in lines)
        return Counter(each[1] for each in found if each)

    def query(sql: str) -> list[str]:
        psql = ("psql", "-U", "postgres", "-qAtc", sql)
        return first.edgek("exec", "-n", "notes", "deploy/db", "--", *psql).split()

    def update(serving: str, code: int = 0) -> tuple[str, float]:
        """Return the output and the longest time without an acknowledged row."""
        before, since = requests(), len(rows()) - 1
        done = second.run("edgek", "update", "-n", "notes", check=False, timeout=200)
        print(f"\n$ edgek update -n notes\n{done.stdout}{done.stderr}")
        assert done.returncode == code
        ended = time.time()
        until(lambda: float(rows()[-1][2]) > ended, "a row is acknowledged again", 60)
        assert rows()[-1][1] == serving
        times = [float(at) for _, _, at in rows()[since:]]
        down_s = max(b - a for a, b in itertools.pairwise(times))
        print(f"down for {down_s:.1f} s; requests: {dict(requests() - before)}")
        wanted = {n for n, _, _ in rows()}
        stored = query("select n from notes where note = 'kept'")
        assert not wanted - set(stored), "acknowledged rows are lost"
        print(f"all {len(wanted)} acknowledged rows are there")
        return done.stdout + done.stderr, down_s

    with running(first, asked, "docker-registry", "serve", str(settings)):
        until(lambda: ":5000 " in first.run("ss", "-ltn").stdout, "the registry listens", 30)
        push(first, cache.postgres(), "postgres:17")
        publish("1.0", "create table if not exists notes (n int, note text)")
        first.edgek("apply", "-f", "-", "--wait", input=PROJECT, timeout=200)
        deadline = json.dumps({"spec": {"progressDeadlineSeconds": DEADLINE_S}})
        first.edgek("patch", "-n", "notes", "deploy/app", "-p", deadline)
        with running(second, acknowledged, "sh", "-c", WRITER, f"{first.address}:8080"):
            until(rows, "a row is acknowledged", 60)

            publish("2.0")
            before, listed = requests(), second.edgek("update")
            print(f"\n$ edgek update\n{listed}requests: {dict(requests() - before)}")
            assert re.search(r"notes +app .* 2\.0", listed)
            assert not re.search("notes +db", listed)
            assert update("2.0")[1] < BEYOND_S

            publish("3.0", "alter table notes drop column note")
            said, down_s = update("2.0", code=1)
            assert "rolled back" in said
            assert down_s < DEADLINE_S + BEYOND_S
            assert "3.0" not in {version for _, version, _ in rows()}

            pods = first.json("get", "pods", "-n", "notes")["items"]
            said, _ = update("2.0")
            assert "edgek project dismiss notes" in said
            after = first.json("get", "pods", "-n", "notes")["items"]
            assert [p["metadata"]["uid"] for p in after] == [p["metadata"]["uid"] for p in pods]

            first.apply(QUICK)
            publish("3.1", "alter table notes add column if not exists author text")
            assert update("3.1")[1] < BEYOND_S
            first.edgek("dismiss", "-n", "notes", "pvc/data")  # what the rollback has replaced
            first.edgek("wait", "--settled", "--timeout=30s")

            columns = "select column_name from information_schema.columns where table_name='notes'"
            assert "author" in query(columns)
            undo = "edgek", "rollout", "undo", "-n", "notes", "deploy/db", "--with-data"
            assert "add --yes" in second.run(*undo, check=False).stderr
            done = second.run(*undo, "--yes")
            assert re.search("deployment/app, deployment/db.* pvc/data ", done.stderr)
            until(lambda: rows()[-1][1] == "2.0", "the old version serves", 60)
            assert sorted(query(columns)) == ["n", "note"]
            before = {n for n, version, _ in rows() if version != "3.1"}
            assert not before - set(query("select n from notes"))
            saved = first.json("project", "history", "notes")["items"][-1]
            assert saved["reason"] == "BeforeRestore"
            assert "3.1" in {version["version"] for version in saved["versions"]}
            status = first.run("edgek", "why", "notes", check=False).stdout
            print(done.stderr, done.stdout, status, sep="\n")
            assert "The project notes went back" in status
            assert f"edgek project restore notes {saved['name']}" in status
