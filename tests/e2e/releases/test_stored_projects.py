"""A lone host of each release with Compose runs projects from its manifests folder and git."""

from __future__ import annotations

import json
import subprocess

import pytest

from edgek.host.install.sample import IMAGE
from tests.e2e.conftest import NAME as E2E
from tests.e2e.conftest import Node, hosts
from tests.e2e.harness.releases import checked_out, stored, upgraded
from tests.support import release
from tests.support.objects.files import write
from tests.support.polling import until

NAME = f"p{E2E}"[:8]
WAIT_S = 200
PROJECTS = "dropped", "followed"
# The service adds a line to its volume whenever it starts.
COMPOSE = f"""
services:
  app:
    image: {IMAGE}
    init: true
    restart: unless-stopped
    entrypoint: [sh, -c, "echo started >> /data/rows; exec sleep 9999"]
    volumes: [data:/data]
volumes: {{data: {{}}}}
"""
# No release takes this option, and this version does.
REFUSED = f"""
services:
  app:
    image: {IMAGE}
    volumes: [{{type: bind, source: /srv, target: /srv, bind: {{recursive: enabled}}}}]
"""
pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
]


def rows(node: Node, project: str) -> list[str]:
    read = "exec", "-n", project, "deploy/app", "--", "cat", "/data/rows"
    return node.edgek(*read, check=False).split()


def lasting(node: Node) -> dict[str, object]:
    """Return the specs of the projects' objects, and the ids and restarts of their containers."""
    statuses = {
        pod["metadata"]["name"]: pod["status"]["containerStatuses"][0]
        for pod in node.json("get", "pods", "-A")["items"]
    }
    containers = {name: (it["containerID"], it["restartCount"]) for name, it in statuses.items()}
    return stored(node, "pods,pvc,pv") | containers


@pytest.mark.parametrize("commit", release.since(release.LEVEL_3))
def test_the_upgrade_restarts_no_service_and_gives_none_a_new_volume(commit: str) -> None:
    with checked_out(commit) as released, hosts(1, NAME, f"--checkout=1={released}") as (old,):
        repository = released / "repository"
        write(repository, {"followed/compose.yaml": COMPOSE})
        git = "git", "-C", repository, "-c", "user.name=a", "-c", "user.email=a@example.com"
        for words in (("init", "-q"), ("add", "."), ("commit", "-qm", "first")):
            subprocess.run([*git, *words], check=True)
        subprocess.run(["chmod", "-R", "a+rX", repository], check=True)
        source = {"apiVersion": "edgek.dev/v1", "kind": "GitSource", "metadata": {"name": "site"}}
        old.apply(json.dumps({**source, "spec": {"url": f"file://{repository}", "selfHeal": True}}))
        write(old.manifests_dir, {"dropped.yaml": COMPOSE, "refused.yaml": REFUSED})
        for project in PROJECTS:
            until(lambda p=project: rows(old, p), f"{project} runs", WAIT_S)
        until(lambda: "refused.yaml" in old.edgek("status", check=False), "the refusal", WAIT_S)
        before = lasting(old)

        new = upgraded(old, NAME)

        def has_read_both() -> bool:
            records = new.json("get", "configmaps", "-n", "kube-system")["items"]
            is_noted = any({"commit", "release"} <= it["data"].keys() for it in records)
            return is_noted and "older than the upgrade" in new.edgek("status", check=False)

        until(has_read_both, "the sources are read", WAIT_S)
        (new.manifests_dir / "refused.yaml").unlink()
        new.settled(f"{WAIT_S}s")
        after = lasting(new)
        assert {name: after.get(name) for name in before} == before
        assert len(new.json("get", "pods,pvc", "-A")["items"]) == 2 * len(PROJECTS)
        assert [rows(new, project) for project in PROJECTS] == [["started"], ["started"]]
