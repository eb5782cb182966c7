"""The previous release and this edgek, on three real hosts. The tests run in order.

node1 runs the release alone, so that it is the release that stores one of everything. node3 is
restored from its repository. node1 is then upgraded, and node2 joins it. node3 goes back to the
release and joins too, and is upgraded in the end.

A switch changes only the agent. `Node.edgek` stays the command that the host started with.
`test_stored_site.py` runs the first two tests for the earlier releases.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from edgek.api.levels import LEVEL, LEVEL_MIN
from edgek.host.install.sample import root_tar
from tests.e2e.conftest import NAME as E2E
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.releases import (
    IMPORTED,
    ROUTES,
    SCHEDULE,
    TOUR,
    Trio,
    checked_out,
    command,
    copied,
    has_run,
    keys,
    levels,
    served,
    stored,
    together,
    tour,
    upgraded,
)
from tests.e2e.harness.volumes import inside, manifest
from tests.support import release
from tests.support.paths import ROOT
from tests.support.pods import archives
from tests.support.polling import until

NAME = f"r{E2E}"[:8]
WAIT_S = 100
WEB = """
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: web}
spec:
  targets: {selector: {matchLabels: {app: web}}}
  rollback: {probation: 1s}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {kubernetes.io/hostname: node1}
      containers:
      - name: main
        image: localhost/edgek-hello:1
        readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1, failureThreshold: 30}
"""
PRIVILEGED = """
apiVersion: v1
kind: Pod
metadata: {name: NAME}
spec:
  nodeName: node1
  containers: [{name: main, image: "localhost/edgek-hello:1", securityContext: {privileged: true}}]
"""
# These need a host that has stored one of everything, and leave all that as it was.
TOUR_OF_THE_SITE = """
0 get pvc,pv,storageclasses,volumereplicas,images,users -o json
0 volume ls to-old -o json
0 volume du to-old -o json
1 volume cat to-old:missing
0 volume status -o json
0 volume snapshots -o json
0 volume trash -o json
0 image ls -o json
0 user list -o json
0 loops -o json
0 create job NS --image=localhost/ledger:1 --dry-run -o json
0 get backupschedules,certificates,clusterissuers,ingresses,workloadpolicies -o json
0 get devices -o json
0 backup list -o json
0 volume recover to-old -o json
0 issuer root home
1 rollout status deployment/web
0 rebalance --dry-run
0 api-resources
0 auth can-i get pods
0 auth whoami -o json
0 set env deployment/web A=b --dry-run
0 get ingressroutes -o json
0 data -A -o json
0 update --dry-run
0 get restorepoints,projecthistories,replicapolicies -o json
0 project list -o json
0 project history default -o json
0 project snapshot default --dry-run -o json
1 project restore default missing --dry-run
1 project history missing
0 compose ls
0 compose version
0 ps -a
0 status default
1 project remove missing --dry-run
0 project move --back NODE --dry-run
1 user revoke login/missing
0 create job NS --image=localhost/ledger:1 --completions=3 --requests=cpu=1 --dry-run -o json
0 create job NS --image=localhost/ledger:1 --results=/out=results --dry-run -o json
0 members -o wide
"""
ROUTES_OF_PROJECTS = """
apis/edgek.dev/v1/projects apis/edgek.dev/v1/projects/default/history?stores=replica
apis/edgek.dev/v1/projects/default/readiness apis/edgek.dev/v1/projects/missing/activity
apis/edgek.dev/v1/data/next-point?namespace=default
"""
pytestmark = [
    pytest.mark.timeout(400),
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
    pytest.mark.skipif(not shutil.which("haproxy", path="/usr/sbin"), reason="needs haproxy"),
]


@pytest.fixture(scope="module")
def commit() -> str:
    return release.LIVE


@pytest.fixture(scope="module")
def released(commit: str) -> Iterator[Path]:
    """The checkout. Its folders `grants` and `repository` are shared by the hosts."""
    with checked_out(commit) as folder:
        for name in ("grants", "repository"):
            (folder / name).mkdir()
            (folder / name).chmod(0o755)
        yield folder


@pytest.fixture(scope="module")
def three(released: Path) -> Iterator[Trio]:
    grants = f"--flag=--grants-file={released / 'grants' / 'grants.json'}"
    with hosts(3, NAME, "--apart", f"--checkout=1={released}", grants) as nodes:
        yield nodes


@pytest.fixture(scope="module")
def before(three: Trio, released: Path) -> dict[str, object]:
    """Have the release store one of everything on node1, and return what must stay as it is."""
    first = three[0]
    edgek_host(first, released, released, "privileged")
    first.edgek("issuer", "create", "home", "--local", "--default")
    image = first.state_dir / "ledger.tar"
    image.write_bytes(archives.docker(IMPORTED, layer=root_tar()))
    first.edgek("image", "import", str(image))
    ledger = manifest("to-old", "echo started >> /data/rows; exec sleep 9999", image=IMPORTED)
    first.apply("\n---\n".join((WEB, PRIVILEGED.replace("NAME", "early"), ledger)))
    first.edgek("expose", "deployment/web", "--port=8080", "--host=web.test", "--tls")
    wait(first, "--for=condition=Ready", "pod/early", "pod/to-old")
    first.edgek("rollout", "status", "deployment/web")

    crash = {"containers": [{"name": "main", "command": ["/bin/sh", "-c", "exit 1"]}]}
    first.edgek("patch", "deploy/web", "-p", json.dumps({"spec": {"template": {"spec": crash}}}))
    first.edgek("volume", "snapshot", "to-old", "kept")
    inside(first, "to-old", "echo later >> /data/rows")
    assert is_rolled_back(first)
    until(lambda: len(containers(first)) == 3, "the pod that crashes is gone", WAIT_S)
    wait(first, "--for=condition=Ready", "certificate/web-tls")
    (released / "root.crt").write_text(first.edgek("issuer", "root", "home"))
    until(lambda: certificate(first, released), "the site is served", WAIT_S)

    shutil.chown(released / "repository", "edgek", "edgek")
    first.apply(SCHEDULE.replace("FOLDER", str(released / "repository")))
    until(lambda: has_run(first, None), "the backup is complete", WAIT_S)
    return lasting(first, released)


def switch(node: Node, checkout: Path) -> None:
    cluster("restart", node.name, f"--checkout={checkout}", name=NAME)


def wait(node: Node, *argv: str) -> None:
    node.edgek("wait", f"--timeout={WAIT_S}s", *argv)


def edgek_host(node: Node, released: Path, checkout: Path, *argv: str) -> str:
    """Run a checkout's `edgek host` in a mount namespace, which hides this machine's own grants."""
    script = (
        "mount -t tmpfs none /run/lock && mount -t tmpfs none /var/lib && "
        'mkdir /var/lib/edgek-install && mount --bind "$0" /var/lib/edgek-install && exec "$@"'
    )
    private = "unshare", "--mount", "sh", "-c", script, str(released / "grants")
    return node.run(*private, command(checkout), "host", *argv).stdout


def is_rolled_back(node: Node) -> bool:
    done = node.run("edgek", "rollout", "status", "deployment/web", check=False)
    return done.returncode == 1 and "rolled back" in done.stdout + done.stderr


def containers(node: Node) -> dict[str, list]:
    """By pod, the id and the restarts of each container."""
    return {
        pod["metadata"]["name"]: [
            (status.get("containerID"), status["restartCount"])
            for status in pod["status"].get("containerStatuses", ())
        ]
        for pod in node.json("get", "pods")["items"]
    }


def certificate(node: Node, released: Path) -> str:
    """The certificate with which the host serves the site, or "". curl verifies it."""
    curl = f"curl -sf -m 30 --noproxy * --connect-to ::{node.address}: -o /dev/null -w %{{certs}}"
    root = str(released / "root.crt")
    done = node.run(*curl.split(), "--cacert", root, "https://web.test/", check=False)
    return "" if done.returncode else done.stdout.split("-----")[2]


def lasting(node: Node, released: Path) -> dict[str, object]:
    """What no upgrade or older member may change. The Secrets hold the certificates."""
    kinds = "pods,pvc,pv,ingresses,workloadpolicies,clusterissuers,certificates,backupschedules"
    repository = released / "repository"
    web = node.json("get", "deployment/web")["metadata"]["annotations"]
    return {
        **stored(node, kinds),
        **containers(node),
        "rollback": {name: text for name, text in web.items() if name.startswith("record.")},
        "served": certificate(node, released),
        "repository": sorted(f for f in repository.glob("*/**/*") if f.parent.name != "locks"),
    }


def check_unchanged(node: Node, released: Path, before: dict[str, object]) -> None:
    wait(node, "--settled", "backupschedule/offsite", "certificate/web-tls", "ingress/web")
    assert is_rolled_back(node)
    after = lasting(node, released)
    assert {name: after.get(name) for name in before} == before
    assert len([name for name in after if name.startswith("web-")]) == 1
    assert any("/update-" in name for name in after["rollback"])
    assert node.json("members")["featureLevelInUse"] == LEVEL_MIN


def test_the_repository_of_the_release_is_restored(three: Trio, released: Path, before):
    bare = three[2]
    restore = "env", "RESTIC_PASSWORD=horse", "edgek", "restore", "--repository"
    assert "1 image and 1 volume" in bare.run(*restore, str(released / "repository")).stdout
    assert bare.edgek("volume", "cat", "to-old:rows").startswith("started\nlater\n")
    assert "ledger" in bare.edgek("image", "ls")
    assert bare.edgek("issuer", "root", "home") == (released / "root.crt").read_text()


def test_all_that_the_release_stored_is_whole_and_in_use(three: Trio, released: Path, before):
    first = upgraded(three[0], NAME)
    assert [member["featureLevel"] for member in first.json("members")["members"]] == [LEVEL]
    old, new = (edgek_host(first, released, c, "list", "-o", "json") for c in (released, ROOT))
    assert keys(json.loads(old)) <= keys(json.loads(new))
    assert [(g["type"], g["state"]) for g in json.loads(new)["grants"]] == [
        ("privileged", "granted")
    ]
    first.apply(PRIVILEGED.replace("NAME", "late"))
    wait(first, "--for=condition=Ready", "pod/late")
    assert "Seccomp:\t0" in inside(first, "late", "cat /proc/1/status")
    first.edgek("volume", "clone", "to-old", "clone", "--snapshot=kept")
    assert first.edgek("volume", "cat", "clone:rows") == "started\n"
    check_unchanged(first, released, before)


def test_the_release_opens_a_newer_store_and_joins(three: Trio, released: Path, before):
    first, second, old = three
    switch(old, released)
    assert old.json("members")["featureLevelInUse"] == LEVEL_MIN
    assert old.edgek("volume", "cat", "to-old:rows").startswith("started\nlater\n")
    token = first.edgek("token", "create", "--uses=2").strip()
    second.edgek("join", "-", input=token)
    old.run(command(released), "join", "-", "--discard", input=token)
    wanted = {"node1": str(LEVEL), "node2": str(LEVEL), "node3": str(LEVEL_MIN)}
    until(lambda: levels(old) == wanted, "the release knows every member", WAIT_S)
    for node in (second, old):
        until(lambda n=node: certificate(n, released), f"{node.name} serves the site", WAIT_S)
        assert certificate(node, released) == before["served"]
    # Nothing that the release has is refused or held back because it is a member.
    assert "upgrade edgek" not in first.edgek("status", check=False)
    second.apply(WEB.split("---")[0].replace("web", "other"))


def test_the_released_command_routes_and_metrics_are_served(three: Trio, released: Path, before):
    first, _, old = three
    lines = TOUR + TOUR_OF_THE_SITE.lstrip()
    by_old, by_new = together(tour, [lines] * 2, [released] * 2, (old, first))
    assert by_old - by_new == set()
    routes = ROUTES + ROUTES_OF_PROJECTS
    # Only node3 had pods that it discarded.
    lacking = served(old, routes) - served(first, routes)
    assert [key for key in lacking if "unknownLinks[" not in key] == []
    check_unchanged(first, released, before)


def test_a_volume_travels_to_and_from_the_release_which_backs_it_up(three: Trio, before):
    first, second, old = three
    first.edgek("volume", "move", "to-old", old.name)
    rows = "started\nlater\nstarted\n"
    until(lambda: inside(old, "to-old", "cat /data/rows") == rows, "it has moved", WAIT_S)
    assert old.json("get", "pod/to-old")["spec"]["nodeName"] == old.name
    replica = {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica"}
    spec = {"claimName": "to-old", "nodeName": second.name}
    old.apply(json.dumps({**replica, "metadata": {"name": "to-old"}, "spec": spec}))
    first.edgek("annotate", "backupschedule/offsite", "edgek.dev/run=1")
    until(lambda: has_run(first, "1"), "the next backup is complete", WAIT_S)
    until(lambda: copied(old, "to-old"), "the replica's first pass is complete", WAIT_S)
    until(lambda: len(old.json("get", "pv")["items"]) == 2, "the source is discarded", WAIT_S)
    earlier, later = second.json("backup", "list")["items"]
    assert (later["complete"], len(later["claims"])) == (True, 2)
    assert later["images"] == earlier["images"], "the image was not sent again"


def test_the_last_upgrade_changes_nothing(three: Trio, released: Path, before):
    first, _, old = three
    was = lasting(old, released)
    switch(old, ROOT)
    until(lambda: set(levels(first).values()) == {str(LEVEL)}, "the upgrade is recorded", WAIT_S)
    wait(old, "--settled", "volumereplica/to-old", "pod/to-old")
    check_unchanged(old, released, was)
    assert [node.json("members")["featureLevelInUse"] for node in three] == [LEVEL_MIN] * 3
