"""Three real hosts, of which the first runs a release and stores one of everything.

A test file imports the fixtures, and names the release with its own fixture `commit`.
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
    SCHEDULE,
    Trio,
    checked_out,
    command,
    has_run,
    keys,
    level_in_use,
    levels,
    stored,
    upgraded,
)
from tests.e2e.harness.volumes import inside, manifest
from tests.support import release
from tests.support.paths import ROOT
from tests.support.pods import archives
from tests.support.polling import until, until_equal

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
MARKS = [
    pytest.mark.timeout(400),
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
    pytest.mark.skipif(not shutil.which("haproxy", path="/usr/sbin"), reason="needs haproxy"),
]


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
    has_release = set(levels(node).values()) != {str(LEVEL)}
    until_equal(lambda: level_in_use(node), LEVEL_MIN if has_release else LEVEL, WAIT_S)


def check_restore(bare: Node, released: Path) -> None:
    """Restore the repository of the release on an empty host."""
    restore = "env", "RESTIC_PASSWORD=horse", "edgek", "restore", "--repository"
    assert "1 image and 1 volume" in bare.run(*restore, str(released / "repository")).stdout
    assert bare.edgek("volume", "cat", "to-old:rows").startswith("started\nlater\n")
    assert "ledger" in bare.edgek("image", "ls")
    assert bare.edgek("issuer", "root", "home") == (released / "root.crt").read_text()


def check_upgrade(node: Node, released: Path, before: dict[str, object]) -> None:
    """Upgrade the host. All that the release has stored must be whole and in use."""
    first = upgraded(node, NAME)
    assert levels(first)[first.name] == str(LEVEL)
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
