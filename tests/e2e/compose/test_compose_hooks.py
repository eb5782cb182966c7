"""A service's `post_start` on a real host: its passwords arrive, and its failure fails `up`."""

import pytest

from tests.e2e.conftest import hosts
from tests.e2e.harness.projects import RUN, Project, shell

pytestmark = [pytest.mark.long, pytest.mark.timeout(400)]


def test_a_failed_hook_fails_up_until_it_is_mended():
    with hosts(1, "hooks") as (host,):
        for grace in ("10s", "0s"):  # The container is still being stopped, or has ended.
            project = Project(host, f"grace-{grace}")
            failing = [{"command": "ls /missing"}]
            project.write(app=shell(RUN, stop_grace_period=grace, post_start=failing))
            assert "/missing" in project.edgek("compose up -d", code=1).stderr
        hook = {
            "command": "sh -c 'echo $$(id -u) $$TOKEN > seen'",
            "user": "0",
            "working_dir": "/etc",
            "environment": {"TOKEN": "a$$(HOME)"},
        }
        project.write(app=shell(RUN, user="1000", post_start=[hook]))
        project.edgek("compose up -d")
        assert project.edgek("compose exec -T app cat /etc/seen").stdout == "0 a$(HOME)\n"
