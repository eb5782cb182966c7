"""The commands of docs/compose.md, typed as printed, on a project of five real programs.

Those of `edgek compose` are in the table that test_compose_commands.py runs.
"""

from __future__ import annotations

import re

import pytest

from edgek.api.kinds.pod_state import STOPPED
from tests.installed.harness import cache, environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.paths import ROOT
from tests.support.polling import until

pytestmark = pytest.mark.long
PROJECT = ROOT / "fixtures/compose/five/compose.yaml"
GUIDE = ROOT / "edgek/docs/compose.md"
# What each command in the page's table must print, by some of its words.
SHOWN = {
    "why": "Settled",
    "events": "Scheduled",
    "data": "db",
    "snapshot": "point-",
    "history": "postgres:17",
}


@pytest.fixture(scope="module")
def host(boot) -> Host:
    host = boot("blog")
    environments.install(host)
    host.run("mkdir /home/blog; edgek image import /opt/images/nginx.tar")
    for archive in (cache.postgres(), cache.redis()):
        with archive.open("rb") as data:
            cache.sh(*host.command("edgek", "image", "import", "-"), stdin=data)
    host.run("cat > /home/blog/compose.yaml", PROJECT.read_text())
    return host


def test_every_command(host):
    host.run("cd /home/blog; edgek compose up --wait")
    host.settle()
    commands = re.findall(r"^\|[^|]*\| `(edgek .*)` \|$", GUIDE.read_text(), re.M)
    for command, (words, text) in zip(commands, SHOWN.items(), strict=True):
        endless = command.endswith(" -w")
        done = host.attempt(f"timeout 5 {command}" if endless else command)
        assert words in command
        assert done.returncode == (124 if endless else 0), done
        assert text in done.stdout, done


def test_a_dump_is_loaded_into_a_new_database(host):
    psql = "edgek compose exec -T db psql -U postgres -qAt -v ON_ERROR_STOP=1"
    host.run(f"""
        cd /home/blog; edgek compose up --wait db
        {psql} -c "CREATE TABLE posts AS SELECT 'hello' AS title"
        {psql} -c 'COPY posts TO STDOUT' > dump
        edgek compose down -v
    """)
    assert not host.get("pvc -A")["items"]
    titles = host.run(f"""
        cd /home/blog; edgek compose up --wait db
        {psql} -c 'CREATE TABLE posts (title text)' -c 'COPY posts FROM STDIN' < dump
        {psql} -c 'TABLE posts'
    """)
    assert titles == "hello\n"


def test_a_stopped_project_outlasts_a_power_cut_and_starts_in_order(host):
    def replicas() -> dict[str, int]:
        found = host.get("deploy -n blog")["items"]
        return {it["metadata"]["name"]: it["status"].get("readyReplicas", 0) for it in found}

    def reasons() -> list[str]:
        return [pod["status"].get("reason") for pod in host.get("pods -n blog")["items"]]

    host.run("edgek apply -f /home/blog --wait; edgek scale -n blog deploy/app --replicas 2")
    host.settle()
    host.run("sync")  # The database's image does not sync the configuration that it has written.
    host.run("edgek stop -n blog --all")
    assert reasons() == [STOPPED] * 6
    host.cut_power_and_boot()
    until(lambda: host.find("nodes"), "the agent", PATIENCE_S)
    host.settle()
    assert reasons() == [STOPPED] * 6
    # The log is followed from before the services that wait for others have started.
    follow = "edgek logs -n blog --all -f --timestamps > log & trap 'kill $!' EXIT"
    wait = "timeout 60 sh -c 'until grep -q app].*HEAD log; do sleep 0.2; done'"
    host.run(f"edgek start -n blog --all; {follow}; {wait}")
    host.settle()
    assert replicas() == {"app": 2, "broker": 1, "cache": 1, "db": 1, "web": 1}
    accepts = re.search(r"db\] (\S{19}).*ready to accept", host.run("cat log"))[1]
    for pod in host.get("pods -n blog -l edgek.dev/compose-service=app")["items"]:
        assert pod["status"]["containerStatuses"][0]["state"]["running"]["startedAt"] >= accepts
