"""What the stories of an upgrade share."""

from __future__ import annotations

import json

from edgek.api import levels
from edgek.api.registry import KINDS
from edgek.host.install.system import VENV
from tests.installed.harness import cache, environments
from tests.installed.harness.host import Host
from tests.support.polling import until


def install(host: Host, commit: str, options: str = "", stdin: str = "") -> str:
    """Run a certain release's `edgek install`, and return its output."""
    host.run(f"mkdir -p {VENV.parent}")
    cache.sh("cp", "-a", environments.released_environment(commit), host.path(str(VENV)))
    return environments.install(host, options, stdin)


def upgrade_stopped(*hosts: Host) -> None:
    """Upgrade the members of a release that this edgek does not run beside."""
    for host in hosts:
        host.run("systemctl stop edgek")
    for host in hosts:
        environments.upgrade(host)


def fail_to_upgrade(host: Host, venv: str = "/root/new") -> None:
    """Install a version whose agent opens the store and adopts the pods, and then crashes."""
    daemon = f"{venv}/lib/python3*/site-packages/edgek/agent/daemon.py"
    # The link /opt/edgek/share, which 2026.12.0 lacked, leads into whichever version is installed.
    files = f"cat {VENV}/.edgek-source /etc/systemd/system/edgek*.service; ls -I share /opt/edgek"
    before = host.run(files)
    host.run(f"sed -i 's/agent.announce_ready(/planted_bug(/' {daemon}")
    done = host.attempt(f"{venv}/bin/python {venv}/bin/edgek install")
    host.run(f"sed -i 's/planted_bug(/agent.announce_ready(/' {daemon}")
    assert done.returncode == 1
    assert "planted_bug" in done.stderr
    assert "the previous version is running again" in done.stderr
    assert host.run(files) == before


def await_level_of_members(host: Host) -> None:
    """Wait until the store has the level of the oldest agent among the members."""

    def is_raised() -> bool:
        shown = json.loads(host.run("edgek members -o json"))
        return shown["featureLevelInUse"] == min(it["featureLevel"] for it in shown["members"])

    # The agent raises the store's level a moment after `install` has accepted it.
    until(is_raised, "the level of the members")


def assert_nothing_is_above(level: int, host: Host) -> None:
    """The store has the level of the members, and no object needs a higher one than `level`."""
    await_level_of_members(host)
    for doc in host.get(f"{','.join(kind.plural for kind in KINDS.kinds)} -A")["items"]:
        assert levels.needed(doc["kind"], doc) <= level, doc
