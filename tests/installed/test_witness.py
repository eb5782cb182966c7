"""Two hosts and a NAS whose Docker runs the witness from the manual's Compose file.

It is one story. Run it with -s to see how long the failover takes.
"""

from __future__ import annotations

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.harness.backups import NOTES
from tests.installed.harness import cache
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.paths import ROOT
from tests.support.polling import until

pytestmark = pytest.mark.long

MANUAL = (ROOT / "edgek/docs/clusters.md").read_text()
(COMPOSE,) = re.findall(r"^```yaml\n(services:.*?)^```", MANUAL, re.M | re.S)
PUBLISHED = "ports: ['7373:7373', '7946:7946', '7946:7946/udp']"
EDGEK = "docker compose exec -T witness edgek"
REPLICA = """---
apiVersion: edgek.dev/v1
kind: VolumeReplica
metadata: {name: notes}
spec: {claimName: notes, interval: 3s, autoPromote: {maxAge: 5m}}
"""


def members(host: Host, edgek: str = "edgek") -> dict[str, str]:
    """The ids of those that are alive."""
    rows = json.loads(host.attempt(f"{edgek} members -o json").stdout or "{}").get("members", ())
    return {row["name"]: row["nodeID"] for row in rows if row["state"] == "alive"}


def notes(host: Host) -> list[str]:
    return host.attempt("edgek exec deploy/notes -- cat /data/nodes").stdout.split()


@pytest.fixture(scope="module")
def site(boot, tmp_path_factory) -> tuple[Host, Host, Host]:
    dist, arch = tmp_path_factory.mktemp("dist"), cache.sh("dpkg", "--print-architecture").strip()
    cache.sh(ROOT / "scripts/build", arch, "--cached", "--into", dist)
    with ThreadPoolExecutor() as pool:
        one, two, nas = pool.map(lambda n: boot(n, docker=n == "nas"), ("one", "two", "nas"))
    for host in (one, two):
        host.path("/root/edgek").write_bytes((dist / "edgek").read_bytes())
        host.run("chmod +x edgek; ./edgek install --sample; edgek delete deploy,svc hello")
    two.run("edgek join - --discard", one.run("edgek token create"))
    with next(dist.glob("edgek-witness-*.tar")).open("rb") as image:
        cache.sh(*nas.command("docker", "load"), stdin=image)
    return one, two, nas


def test_it_joins_and_becomes_a_voter(site):
    one, _, nas = site
    token = one.run("edgek token create").strip()
    nas.run("cat > compose.yaml; docker compose up -d", COMPOSE.replace(": TOKEN", f": {token}"))
    until(lambda: len(members(nas, EDGEK)) == 3, "the witness", PATIENCE_S)
    one.run("edgek apply -f -", NOTES + REPLICA)
    assert "3 of 3 members live" in nas.run(f"{EDGEK} status || true")
    assert token not in nas.run("docker compose logs; ps -eww -o args")
    status = nas.run("cat /proc/$(docker inspect -f {{.State.Pid}} root-witness-1)/status")
    assert "Uid:\t65532" in status
    assert "CapBnd:\t0000000000000000" in status


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ("--network host", "is not a volume"),
        ("--network host -v /srv/new:/var/lib/edgek", "chown 65532"),
        ("--network host -v new:/var/lib/edgek:ro", "is read-only"),
        ("--network host -v new:/var/lib/edgek", "needs EDGEK_TOKEN"),
        ("-v new:/var/lib/edgek", "set EDGEK_NODE_IP"),
    ],
)
def test_a_container_that_cannot_work_says_why(site, options, words):
    done = site[2].attempt(f"docker run --rm --pull never {options} edgek-witness")
    assert done.returncode == 1
    assert words in done.stderr


def test_a_new_container_with_published_ports_is_the_same_voter(site):
    one, _, nas = site
    voters = "voters list -o json"
    until(
        lambda: len(json.loads(nas.run(f"{EDGEK} {voters}"))["voters"]) == 3,
        "three voters",
        PATIENCE_S,
    )
    before = members(one)
    nas.run("docker compose stop")
    assert nas.run("docker inspect -f {{.State.ExitCode}} root-witness-1") == "0\n"
    votes = "cat $(docker volume inspect -f {{.Mountpoint}} root_state)/fencing.record | wc -c"
    assert int(nas.run(votes))
    bridged = COMPOSE.replace("network_mode: host", PUBLISHED)
    bridged = bridged.replace("EDGEK_TOKEN: TOKEN", f"EDGEK_NODE_IP: {nas.address}")
    nas.run("cat > compose.yaml; docker compose up -d", bridged)
    until(lambda: members(nas, EDGEK) == members(one) == before, "the same members", PATIENCE_S)
    assert json.loads(nas.run(f"{EDGEK} {voters}"))["voters"] == ["nas", "one", "two"]


def test_the_data_fails_over_unaided(site):
    *hosts, nas = site
    hosts[0].settle()
    (first,) = notes(hosts[0])
    lost, left = hosts if first == "one" else hosts[::-1]
    silent = f"{EDGEK} status -o json || true"  # A voter grants nothing just after its start.
    until(
        lambda: not json.loads(nas.run(silent))["fencing"]["silentSeconds"], "its vote", PATIENCE_S
    )
    lost.cut_power()
    cut = time.monotonic()
    until(lambda: len(notes(left)) == 2, "the pod on the other host", PATIENCE_S)
    print(f"\nThe pod ran on the copy {time.monotonic() - cut:.1f} s after the power cut.")
    assert notes(left)[0] == first != notes(left)[1]
