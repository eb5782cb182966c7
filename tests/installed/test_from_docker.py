"""The commands of docs/from-docker.md, typed as printed, on a project of five real programs."""

from __future__ import annotations

import re

import pytest

from tests.installed import cache
from tests.installed.host import Host, eventually

pytestmark = pytest.mark.long
PROJECT = cache.ROOT / "fixtures/compose/five/compose.yaml"
GUIDE = cache.ROOT / "edgek/docs/from-docker.md"
ENDLESS = ("--all -f", " -w", " attach ")
# What a command must print, by some of its words.
SHOWN = {
    "render": "kind: Deployment", "project list": "blog", "get pods": "1/1",
    "describe": "8080/TCP", "-o wide": "postgres:17", "edgek data": "db", "--all -f": "to accept",
    "events": "Scheduled", "top pods": "cache-", "-- ps": "walwriter", "stop -n": "web stopped",
    " start -n blog deploy": "db started", "restart": "web restarted",
}  # fmt: skip


@pytest.fixture(scope="module")
def host(boot) -> Host:
    host = boot("blog")
    host.fetch_wheel()
    host.run("v/bin/edgek install; mkdir /home/blog; edgek image import /opt/images/nginx.tar")
    for archive in (cache.postgres(), cache.redis()):
        with archive.open("rb") as data:
            cache.sh(*host.command("edgek", "image", "import", "-"), stdin=data)
    host.run("cat > /home/blog/compose.yaml", PROJECT.read_text())
    host.run("tar c /etc/hostname | podman import - myapp:1")
    return host


def test_every_command(host):
    rows = re.findall(r"^\|[^|]*\| `edgek .*", GUIDE.read_text(), re.M)
    commands = [command for row in rows for command in re.findall("`(edgek .*?)`", row)]
    assert all(any(words in command for command in commands) for words in SHOWN)
    for command in commands:
        endless = any(words in command for words in ENDLESS)
        line = f"timeout 2 {command}" if endless else command
        if " -it " in command:
            line = f"echo exit | script -qec '{command}' /dev/null"
        done = host.attempt(f"cd /home/blog; {line}")
        assert done.returncode == (124 if endless else 0), (command, done.stdout, done.stderr)
        assert all(text in done.stdout for words, text in SHOWN.items() if words in command), done
        host.settle()
    assert not host.get("pvc -A")["items"]


def test_a_stopped_project_outlasts_a_power_cut_and_starts_in_order(host):
    def replicas() -> dict[str, int]:
        found = host.get("deploy -n blog")["items"]
        return {it["metadata"]["name"]: it["status"].get("readyReplicas", 0) for it in found}

    host.run("edgek apply -f /home/blog --wait; edgek scale -n blog deploy/app --replicas 2")
    host.run("edgek stop -n blog --all")
    assert not host.get("pods -n blog")["items"]
    host.cut_power_and_boot()
    eventually(lambda: host.attempt("edgek get nodes").returncode == 0, "the agent")
    host.settle()
    assert not host.get("pods -n blog")["items"]
    # The log is followed from before the services that wait for others have started.
    follow = "edgek logs -n blog --all -f --timestamps > log & trap 'kill $!' EXIT"
    wait = "timeout 60 sh -c 'until grep -q app].*HEAD log; do sleep 0.2; done'"
    host.run(f"edgek start -n blog --all; {follow}; {wait}")
    host.settle()
    assert replicas() == {"app": 2, "broker": 1, "cache": 1, "db": 1, "web": 1}
    accepts = re.search(r"db\] (\S{19}).*ready to accept", host.run("cat log"))[1]
    for pod in host.get("pods -n blog -l edgek.dev/compose-service=app")["items"]:
        assert pod["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] >= accepts
