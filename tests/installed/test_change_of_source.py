"""A project on ./data keeps its pod and its data while git and the manifests folder take over."""

import pytest

from tests.installed.harness import environments
from tests.installed.harness.host import PATIENCE_S
from tests.support.polling import until

pytestmark = pytest.mark.long

COMPOSE = """
name: diary
services:
  app:
    image: localhost/edgek-hello:1
    user: "0"
    entrypoint: [sleep, "3600"]
    stop_grace_period: 0s
    volumes: ["./pages:/pages"]
"""
SOURCE = """
apiVersion: edgek.dev/v1
kind: GitSource
metadata: {name: diary}
spec: {url: "file:///srv/repository", branch: main}
"""
COMMIT = """
    git init -qb main /srv/repository; cd /srv/repository; cp ../diary/compose.yaml .; git add .
    git -c user.name=Test -c user.email=test@example.org commit -qm Start; chown -R edgek .
"""
APPLY = "edgek apply -f /srv/diary --wait"


def test_every_source_keeps_the_data(boot):
    host = boot("three-sources")
    environments.install(host, "--sample")
    host.run(f"mkdir -p /srv/diary/pages; echo '{COMPOSE}' > /srv/diary/compose.yaml")
    host.run("edgek host folder /srv/diary --keep-owners --trust-edgek")
    until(
        lambda: "/srv/diary" in str(host.get("node")),
        "the grant",
        PATIENCE_S,
    )
    host.run(APPLY)

    def names(kinds: str) -> str:
        return host.run(f"edgek get {kinds} -n diary -o name")

    def append(word: str) -> None:
        host.run(f"edgek exec -n diary deploy/app -- sh -c 'echo {word} >> /pages/log'")

    before = names("pod,pvc")
    append("apply")
    host.run(COMMIT)
    host.run(f"echo '{SOURCE}' | edgek apply -f - && edgek sync diary --wait")
    append("git")
    host.run("edgek delete gitsource diary && ln -s /srv/diary /etc/edgek/diary")
    # The folder changes no object, so it writes its record and no event.
    records = "configmap -n kube-system"
    until(lambda: "diary/compose.yaml" in str(host.get(records)), "the link", PATIENCE_S)
    host.settle()
    append("folder")
    assert names("pod,pvc") == before
    host.run("rm /etc/edgek/diary")
    until(lambda: not names("pod").strip(), "the pruning", PATIENCE_S)
    host.run(APPLY)
    append("again")
    assert host.run("cat /srv/diary/pages/log").split() == ["apply", "git", "folder", "again"]
