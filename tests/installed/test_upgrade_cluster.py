"""Three hosts are upgraded: one at a time from the last release, and in both ways from an older."""

from __future__ import annotations

import json

import pytest

from edgek import __version__
from edgek.api.levels import LEVEL, LEVEL_MIN, PREVIOUS_RELEASE, has_lock_out
from edgek.host.install import environment
from edgek.host.install.system import VENV
from tests.installed.harness import cache, environments, releases
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.traffic import traffic
from tests.support import release
from tests.support.polling import until, until_equal

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
]

OLD, OLD_VERSION = release.LEVEL_5, "2026.12.4"
INSTALL = environments.INSTALL_THE_COPY
LEDGER = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      nodeSelector: {kubernetes.io/hostname: NAME}
      containers:
        - name: app
          image: localhost/edgek-hello:1
          command: [sh, -c, "echo started >> /data/rows; exec sleep 9999"]
          volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: NAME}}]
"""
# A path with a colon has the level of this version.
NEWER = """
apiVersion: v1
kind: ReplicationController
metadata: {name: newer}
spec:
  replicas: 0
  template:
    metadata: {labels: {app: newer}}
    spec:
      containers: [{name: app, image: "localhost/edgek-hello:1"}]
      volumes: [{name: stick, hostPath: {path: "/dev/0:1"}}]
"""
NAMES = ("desk", "attic", "cellar")
STORED = "nodes,members,deployments,replicasets,pods,services,pvc,pv"


@pytest.fixture
def three(boot):
    """A function that makes a cluster of a release. Root on the first host logs in to the others.

    Each host has the working tree's environment in /root/new."""
    hosts: list[Host] = []

    def three(commit: str) -> list[Host]:
        hosts.extend(boot(name, ssh=True) for name in NAMES)
        desk, *others = hosts
        for host in hosts:
            releases.install(host, commit, "--sample")
            environments.put_a_copy(host)
        desk.run("mkdir -p .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519")
        for name, host in zip(NAMES[1:], others, strict=True):
            host.run("edgek join - --discard", desk.run("edgek token create"))
            host.run("mkdir -p .ssh; cat > .ssh/authorized_keys", desk.run("cat .ssh/*.pub"))
            known = f"{name} {host.run('cat /etc/ssh/ssh_host_ed25519_key.pub')}"
            desk.run("cat >> .ssh/known_hosts", known)
            desk.run("cat >> /etc/hosts", f"{host.address} {name}\n")
        desk.run("edgek wait --for=condition=Ready node/attic node/cellar")
        return hosts

    yield three
    for host in hosts:
        host.down()


def membership(host: Host) -> dict:
    return json.loads(host.run("edgek members -o json"))


def level_in_use(host: Host) -> int:
    return membership(host)["featureLevelInUse"]


def versions(host: Host) -> dict[str, tuple[str, str]]:
    return {it["name"]: (it["state"], it["version"]) for it in membership(host)["members"]}


def await_whole_cluster(hosts: list[Host]) -> None:
    whole = dict.fromkeys(NAMES, ("alive", __version__))
    for host in hosts:
        until(lambda host=host: versions(host) == whole, "every member", PATIENCE_S)
        host.settle()


def refusal(host: Host, command: str = INSTALL) -> str:
    """Return what the command says. It must fail, and change nothing."""
    state = "ls -li /opt/edgek /etc/systemd/system; systemctl show --property InvocationID edgek"
    before, done = host.run(state), host.attempt(command)
    assert (done.returncode, host.run(state)) == (1, before), done.stdout + done.stderr
    assert "There are two ways on" in done.stderr
    return done.stderr


def await_advice(host: Host, name: str) -> None:
    def advises() -> bool:
        return f"Upgrade edgek on {name}." in host.attempt("edgek status").stdout

    until(advises, "the advice to upgrade", PATIENCE_S)


def test_a_rolling_upgrade_loses_no_request_and_a_failed_one_is_undone(three):
    desk, attic, cellar = hosts = three(release.LAST)
    desk.run("edgek cordon desk; edgek rollout restart deployment/hello")
    desk.run("edgek rollout status deployment/hello; edgek uncordon desk")
    desk.settle()
    assert {pod["spec"]["nodeName"] for pod in desk.get("pods")["items"]} == {"attic", "cellar"}
    uids, workloads = desk.uids(STORED), [attic.workloads(), cellar.workloads()]
    before, pods = level_in_use(desk), desk.uids("pods")
    assert before < LEVEL_MIN

    # An agent that crashes may count as away for a moment, and its pod then gets a replacement.
    with traffic(desk, f"{VENV}/bin/python", pods_max=3):
        releases.fail_to_upgrade(attic)
        assert [level_in_use(host) for host in hosts] == [before] * 3
        desk.settle()
        until_equal(lambda: desk.uids("pods"), pods)
    with traffic(desk, f"{VENV}/bin/python"):
        attic.run(INSTALL)
        until_equal(lambda: [level_in_use(host) for host in hosts], [LEVEL_MIN] * 3)
        # The release keeps the lock-out through an edit, and finds no fault with it.
        desk.run("edgek label member attic touched=yes")
        assert has_lock_out(desk.get("member attic"))
        desk.settle()
        assert desk.status()["causes"] == []
        assert "attic" not in desk.run("edgek conflicts")
        cellar.run(INSTALL)

    # If this were applied while the last host's new agent runs, its release could not come back.
    attic.run("cat > /etc/edgek/newer.yaml", NEWER)
    until(lambda: "upgrade edgek on desk" in attic.run("edgek events -A"), "the refusal")
    releases.fail_to_upgrade(desk)
    assert [level_in_use(host) for host in hosts] == [LEVEL_MIN] * 3
    with traffic(desk, f"{VENV}/bin/python"):
        desk.run(INSTALL)
        await_whole_cluster(hosts)
    until_equal(lambda: [level_in_use(host) for host in hosts], [LEVEL] * 3)
    assert desk.uids(STORED) == uids
    assert [attic.workloads(), cellar.workloads()] == workloads


def test_three_stopped_hosts_of_an_old_release_are_upgraded_directly(three):
    desk, attic, cellar = hosts = three(OLD)
    desk.run("edgek delete deployment/hello service/hello")
    desk.run("edgek apply -f - --wait", "---".join(LEDGER.replace("NAME", it) for it in NAMES))
    desk.run("edgek wait --settled")
    uids, workloads = desk.uids(STORED), [host.workloads() for host in hosts]
    # This stands for the one file, which takes minutes to build.
    build = f"version={__version__}\narch=amd64\nexec {INSTALL}\n"
    desk.run("cat > build", build)
    node_upgrade = f"{INSTALL.removesuffix('install')} node upgrade --file build"

    both = f"attic ({OLD_VERSION}), cellar ({OLD_VERSION})"
    assert both in refusal(desk)
    assert both in refusal(desk, node_upgrade)
    for host in (desk, attic):
        host.run("systemctl stop edgek")
    assert f"are running: cellar ({OLD_VERSION})" in refusal(desk)
    cellar.run("systemctl stop edgek")

    desk.run(INSTALL)
    until_equal(lambda: level_in_use(desk), LEVEL_MIN)
    releases.fail_to_upgrade(attic)  # It has got desk's lock-out.
    assert has_lock_out(attic.get("member desk"))
    await_advice(desk, "attic")
    desk.run(node_upgrade, timeout_s=600)

    await_whole_cluster(hosts)
    until_equal(lambda: [level_in_use(host) for host in hosts], [LEVEL] * 3)
    assert desk.uids(STORED) == uids
    assert [host.workloads() for host in hosts] == workloads
    for name in NAMES:
        assert desk.run(f"edgek exec deployment/{name} -- cat /data/rows") == "started\n"


def test_through_the_release_in_between_and_a_host_that_returns_is_kept_out(three):
    desk, attic, cellar = hosts = three(OLD)
    assert f"1. Upgrade every host to {PREVIOUS_RELEASE} first" in refusal(desk)
    cellar.run("systemctl stop edgek")
    for host in (desk, attic):
        cache.sh("cp", "-aT", environments.released_environment(), host.path("/root/last"))
        host.run(f"dpkg-query --show > /root/last/{environment.CONTENTS}")
        host.run(INSTALL.replace("/new/", "/last/"))
    desk.run(INSTALL)
    until_equal(lambda: level_in_use(attic), LEVEL_MIN)

    attic.run("edgek create configmap later")
    cellar.run("systemctl start edgek")
    for host in (desk, attic):
        await_advice(host, "cellar")
    until(lambda: versions(attic)["cellar"][0] == "adrift", "the lock-out", PATIENCE_S)
    assert not cellar.find("configmap later")

    for host in (desk, attic, cellar):  # a repair, an upgrade beside that host, and its own
        host.run(INSTALL)
    await_whole_cluster(hosts)
    assert cellar.get("configmap later")
