"""A Compose project with PostgreSQL on ./data loses no row in silence. The tests form one story.

A writer on the second host logs each row that the database has acknowledged. Run it with -s to see
the figures. A rig's power cut loses all that was not synced, also of the tests' own files.
"""

from __future__ import annotations

import json
import time
from itertools import pairwise

import pytest

from tests.installed.harness import cache, environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

COMPOSE = """
services:
  db:
    image: postgres:17
    restart: unless-stopped
    command: COMMAND
    environment: {POSTGRES_PASSWORD: x}
    expose: [5432]
    volumes: ["./data:/var/lib/postgresql/data", "./motd.txt:/etc/motd:ro"]
    healthcheck: {test: [CMD, pg_isready, -h, 127.0.0.1], interval: 1s}
x-edgek: {replica: {interval: 10s}}
"""
DAMAGE = "cd $$PGDATA; rm -rf base/5 ballast; touch damaged; exit 1"
POLICY = """
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: db, namespace: shop}
spec:
  targets: {selector: {}}
  rollback: {probation: 10s, deadline: 60s, data: Restore}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: writer, namespace: shop}
spec: {podSelector: {}, ingress: [{}]}
"""
# Without the timeout, a query that a power cut interrupts waits for many minutes.
WRITER = """
n=0; while sleep 0.1; do n=$((n + 1))
  timeout 5 psql -qh db.shop -U postgres -c "insert into t values ($n)" 2> /dev/null &&
    echo $n $(date +%s)
done
"""
OWNERS = "cd /srv/shop; stat -c '%n %u:%g %a' . compose.yaml motd.txt data data/base data/ballast"
CLAIMS = ("shop/folder-data", "shop/folder-motd-txt")


def installed(boot, name: str, token: str = "") -> Host:
    host = boot(name)
    environments.install(host, "--join -" if token else "", token)
    return host


def deploy(host: Host, command: list[str]) -> str:
    text = COMPOSE.replace("COMMAND", json.dumps(command))
    host.run("cd /srv/shop; cat > compose.yaml; sync compose.yaml motd.txt", text)
    return host.run("cd /srv/shop; edgek apply -f compose.yaml 2>&1")


def sql(host: Host, query: str) -> str:
    ask, done = f"edgek exec -n shop deploy/db -- psql -AtU postgres -c '{query}'", []
    until(
        lambda: done.append(host.attempt(ask)) or not done[-1].returncode, "PostgreSQL", PATIENCE_S
    )
    return done[-1].stdout


def acknowledged(host: Host) -> dict[int, int]:
    """Return the time of each row."""
    lines = host.run("edgek logs writer").splitlines()
    return {int(row): int(at) for row, at in map(str.split, lines)}


def lost(host: Host) -> list[int]:
    """Wait until the writer gets through, and return the rows that the database lacks."""
    count = len(acknowledged(host))
    until(lambda: len(acknowledged(host)) > count + 3, "the writer", PATIENCE_S)
    rows = acknowledged(host)
    return sorted(rows.keys() - set(map(int, sql(host, "select n from t").split())))


def longest_pause(host: Host, since: float) -> int:
    times = [since, *(at for at in acknowledged(host).values() if at > since)]
    return round(max(b - a for a, b in pairwise(times)))


@pytest.fixture(scope="module")
def site(boot):
    pi = installed(boot, "pi")
    attic = installed(boot, "attic", pi.run("edgek token create"))
    for host in (pi, attic):
        with cache.postgres().open("rb") as archive:
            cache.sh(*host.command("edgek", "image", "import", "-"), stdin=archive)
    pi.run("mkdir /srv/shop; cd /srv/shop; echo hi > motd.txt; touch compose.yaml")
    pi.run("chown -R 1000:1000 /srv/shop; edgek host folder /srv/shop --keep-owners --trust-edgek")
    until(lambda: "folder-data" in deploy(pi, ["postgres"]), "the grant", PATIENCE_S)
    pi.run("edgek apply -f -", POLICY)
    sql(pi, "create table t (n int, written timestamptz default now())")
    pi.run("cd /srv/shop/data; head -c 200M /dev/urandom > ballast; chown 999:999 ballast")
    env = [{"name": "PGPASSWORD", "value": "x"}, {"name": "PGCONNECT_TIMEOUT", "value": "2"}]
    container = {"name": "c", "image": cache.POSTGRES, "command": ["sh", "-c", WRITER], "env": env}
    spec = {"nodeName": "attic", "containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "writer"}, "spec": spec}
    pi.run("edgek apply -f -", json.dumps(pod))
    pi.settle()
    return pi, attic, pi.run(OWNERS)


def test_a_damaging_update_is_undone_in_place_across_a_power_cut(site):
    pi, attic, owners = site
    assert "data 999:" in owners
    assert not lost(attic)
    data, began = pi.path("/srv/shop/data"), time.time()
    deploy(pi, ["sh", "-c", DAMAGE])
    until((data / "damaged").exists, "the damage", PATIENCE_S)
    while (data / "damaged").exists():
        assert time.time() < began + 200, "no restore has begun"
        time.sleep(0.001)
    (pi.cgroup / "cgroup.freeze").write_text("1")
    assert not (data / "ballast").exists(), "it is not half written"
    pi.cut_power_and_boot()

    assert not lost(attic)
    print(f"\nupdate: 0 of {len(acknowledged(attic))} rows lost, {longest_pause(attic, began)} s")
    assert pi.run(OWNERS) == owners
    assert "The upgrade of shop failed" in pi.attempt("edgek status").stdout
    points = pi.get("restorepoints -n shop")["items"]
    (saved,) = (point for point in points if point["spec"]["reason"] == "BeforeRestore")
    pi.run(f"edgek volume clone {CLAIMS[0]} shop/damaged --snapshot {saved['metadata']['name']}")
    assert "damaged" in pi.run("edgek volume ls shop/damaged")
    pi.run("edgek delete pvc/damaged -n shop; edgek dismiss pvc/folder-data -n shop")
    deploy(pi, ["postgres"])
    pi.settle()


def test_a_failover_reports_the_lost_rows_and_a_move_brings_the_data_home(site):
    pi, attic, owners = site
    began = time.time()
    pi.cut_power()
    until(lambda: attic.members()["pi"] != "alive", "the loss of pi", PATIENCE_S)
    for claim in CLAIMS:
        attic.run(f"edgek volume recover {claim} --from replica --force")
    missing, rows = lost(attic), acknowledged(attic)
    print(f"\nfailover: {len(missing)} of {len(rows)} rows lost, {longest_pause(attic, began)} s")
    marks = attic.get("pvc folder-data -n shop")["metadata"]["annotations"]
    (loss,) = (json.loads(text) for key, text in marks.items() if "/loss-" in key)
    assert all(loss["since"] - 1 <= rows[row] <= loss["until"] for row in missing)
    assert attic.run("edgek exec -n shop deploy/db -- cat /etc/motd") == "hi\n"

    pi.boot()
    attic.run("edgek dismiss pvc/folder-data pvc/folder-motd-txt -n shop")
    until(lambda: "is stale" in pi.attempt("edgek data -n shop").stdout, "the warning", PATIENCE_S)
    assert pi.run(OWNERS) == owners
    assert 'command: ["postgres"]' in pi.run("cat /srv/shop/compose.yaml")
    # An edit before pi has examined its stale folders is reported then, and not by the move.
    mark = "edgek.dev/written-at"
    until(
        lambda: str(pi.get("pv")).count(mark) >= len(CLAIMS),
        "the examination",
        PATIENCE_S,
    )
    began = time.time()
    pi.run("echo edited > /srv/shop/motd.txt")
    move = "edgek project move shop pi"
    assert f"`{move}`" in attic.attempt("edgek why shop").stdout
    pi.run(f"{move} --yes")  # Another host would need SSH to reach the folder.
    assert pi.run("cat /srv/shop/motd.txt") == "hi\n"
    assert "changed meanwhile ('motd.txt')" in pi.attempt("edgek status").stdout
    pi.run("edgek dismiss pvc/folder-motd-txt -n shop")
    assert lost(attic) == missing
    print(f"move: no more rows lost, {longest_pause(attic, began)} s")
    assert pi.run(OWNERS) == owners
    assert "is stale" not in pi.run("edgek data -n shop")
    sql(pi, "checkpoint")
    assert pi.run("find /srv/shop/data/global/pg_control -newermt '-10 seconds'")


def test_a_backup_is_restored_at_its_path_on_a_freshly_installed_host(site, boot):
    pi, attic, owners = site
    rows, missing = acknowledged(attic), lost(attic)
    backup = "shop.age --passphrase-file pass.txt"
    pi.run(f"echo a long passphrase > pass.txt; edgek backup {backup} --volumes")
    fresh = installed(boot, "fresh")
    cache.sh(*pi.command("tar", "-cf", "files.tar", "shop.age", "pass.txt"))
    fresh.unpack(pi.path("/root/files.tar"), "/root")
    for host in (pi, attic):
        host.cut_power()

    began = time.time()
    said = fresh.run(f"edgek restore {backup} 2>&1")
    for command in {line.strip() for line in said.splitlines() if "edgek host folder" in line}:
        fresh.run(f"{command[command.index('sudo') :]} --trust-edgek")
    # The writer is restored too and counts from 1 again, so its new rows could hide a loss.
    restored = sql(fresh, f"select n from t where written < to_timestamp({began})")
    found = set(map(int, restored.split()))
    print(f"\nrestore: 0 more of {len(rows)} rows lost, {time.time() - began:.0f} s\n{owners}")
    assert sorted(rows.keys() - found) == missing
    assert fresh.run(OWNERS.replace(" . compose.yaml", "")) in owners
