"""`edgek install` over each release, as that release's own scripts/quickstart installed it."""

from __future__ import annotations

import json
import subprocess

import pytest

from tests.installed import cache
from tests.installed.host import PATIENCE_S
from tests.support import release
from tests.support.paths import ROOT
from tests.support.polling import until

*OLDER, NEWEST = release.COMMITS
pytestmark = pytest.mark.skipif(
    not release.is_available(), reason="needs the released commits in git"
)


@pytest.fixture(scope="module")
def host(boot):
    """One host serves all releases, because each test ends with a purge."""
    host = boot("old")
    host.fetch_wheel()
    return host


def connections_opened(host) -> int:
    names, values = map(str.split, host.run("grep ^Tcp: /proc/net/snmp").splitlines())
    return int(values[names.index("ActiveOpens")])


def fail_to_upgrade(host):
    """The new agent opens the store and adopts the pods, and then crashes."""
    daemon = "/root/v/lib/python3*/site-packages/edgek/agent/daemon.py"
    files = "cat /opt/edgek/venv/.edgek-source /etc/systemd/system/edgek*.service; ls /opt/edgek"
    before = host.run(files)
    host.run(f"sed -i 's/agent.announce_ready(/planted_bug(/' {daemon}")
    done = host.attempt("/root/v/bin/edgek install")
    host.run(f"sed -i 's/planted_bug(/agent.announce_ready(/' {daemon}")
    assert done.returncode == 1
    assert "planted_bug" in done.stderr
    assert "the previous version is running again" in done.stderr
    assert host.run(files) == before
    host.settle()


@pytest.mark.parametrize(
    "commit", [*(pytest.param(commit, marks=pytest.mark.long) for commit in OLDER), NEWEST]
)
def test_an_upgrade_under_traffic_restarts_no_pod_and_loses_no_request(host, commit, tmp_path):
    checkout = f"/srv/{commit}"
    cache.sh("git", "-C", ROOT, "archive", "-o", tmp_path / "release.tar", commit)
    host.unpack(tmp_path / "release.tar", checkout)
    host.run(f"{checkout}/scripts/quickstart", timeout_s=600)
    host.run(f"ln -sf {checkout}/.venv/bin/edgek /usr/bin/edgek")  # /usr/local/bin comes first
    if has_grants := commit not in (release.LEVEL_1, release.LEVEL_2):
        host.run("edgek host privileged")
    uids, workloads = host.uids("nodes,deployments,replicasets,services"), host.workloads()
    agent = host.run("systemctl show --property InvocationID edgek")
    url = f"http://{host.service_address('hello')}/"

    load = f"echo $$ > load.pid; cd {checkout}; exec .venv/bin/python -m tests.support.load {url}"
    command = host.command("sh", "-c", f"{load} --rate 10 --seconds 600")
    before = connections_opened(host)
    with subprocess.Popen(command, stdout=subprocess.PIPE) as traffic:
        try:
            until(lambda: connections_opened(host) > before + 20, "the traffic", PATIENCE_S)
            if commit == NEWEST:
                fail_to_upgrade(host)
            host.run("/root/v/bin/edgek install")
            host.settle()
            host.run("edgek exec deploy/hello -- wget -qO- http://hello/")
        finally:
            host.run("kill $(cat load.pid)")
        result = json.load(traffic.stdout)

    assert result["errors"] == {}
    assert len(result["bodies"]) == 2, "both pods answered"
    assert host.run("systemctl show --property InvocationID edgek") != agent
    host.run("diff -r -x __pycache__ {/root/v,/opt/edgek/venv}/lib/python3*/site-packages/edgek")
    assert host.uids("nodes,deployments,replicasets,services") == uids
    assert host.workloads() == workloads
    assert json.loads(host.run("edgek members -o json"))["featureLevelInUse"] == 1
    grants = json.loads(host.run("edgek host list -o json"))["grants"]
    assert [(g["type"], g["state"]) for g in grants] == [("privileged", "granted")] * has_grants

    host.run("edgek rollout restart deployment/hello && edgek rollout status deployment/hello")
    assert host.run(f"curl -fsS {url}").strip() not in result["bodies"]

    # 2026.12.0 kept no record of what it installed.
    host.run("edgek uninstall --purge --yes")
    assert host.run("find /etc /opt /var/lib -path '*/edgek*' ! -type d ! -name '*.whl'") == ""
