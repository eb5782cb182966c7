"""`edgek compose up` on a server whose two part-time hosts are off."""

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.e2e.harness.projects import RUN, Project
from tests.support.polling import until

NAME = "minority"
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]


def test_a_server_updates_rolls_back_and_restores_at_night():
    with hosts(3, NAME) as (server, *benches):
        for bench in benches:
            server.edgek("label", "node", bench.name, "edgek.dev/part-time=true")
        wiki, page = Project(server, "wiki"), Project(server, "page")
        wiki.write(app=wiki.load("1", "one", RUN) | {"restart": "always"})
        wiki.edgek("compose up -d")
        page.write(app=page.load("1", "one", RUN) | {"volumes": []})
        page.edgek("compose up -d")
        for bench in benches:
            cluster("kill", bench.name, name=NAME)
        until(lambda: len(server.json("status")["partTime"]["off"]) == 2, "the night")

        wiki.write(app=wiki.load("2", "two", "exit 1") | {"restart": "always"})
        assert "runs again, on its data of" in wiki.edgek("compose up -d", 1).stderr
        assert wiki.versions() == {"one"}
        wiki.write(app=wiki.load("3", "three", RUN) | {"restart": "always"})
        assert "Restore point" in wiki.edgek("compose up -d").stderr
        assert wiki.versions() == {"one", "three"}
        wiki.edgek("project restore wiki --before-update --yes")
        assert wiki.versions() == {"one"}

        # No claim pins this project to the server.
        page.write(app=page.load("2", "two", RUN) | {"volumes": []})
        assert "switch on enough of node2, node3" in page.edgek("compose up -d", 1).stderr
        assert "page:2" not in server.edgek("get", "deployments", "-n", "page", "-o", "wide")
