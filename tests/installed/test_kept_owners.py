"""A folder that Docker has left, granted with --keep-owners, on a host where edgek has uid 999."""

from __future__ import annotations

import json

import pytest

from tests.installed.harness import cache, environments
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support.polling import until

pytestmark = pytest.mark.long

HELLO = "localhost/edgek-hello:1"
LEFT_BY_DOCKER = """
    install -d -o 1000 -g 1000 -m 750 /srv/app; cd /srv/app
    install -d -o 1000 -g 1000 -m 700 config; install -o 1000 -g 1000 -m 600 /dev/null config/file
    install -d -o 999 -g 999 -m 700 old; install -o 999 -g 999 -m 600 /dev/null old/file
"""
OWNERS = "cd /srv/app; find . config old -maxdepth 0 -exec ls -ldn {} + | cut -d' ' -f1,3,4"


def pod(host: Host, name: str, volume: dict, mounts: dict[str, str], **container) -> None:
    """`mounts` has the subPath for each path in the container."""
    at = [{"name": "v", "mountPath": path, "subPath": part} for path, part in mounts.items()]
    containers = [{"name": "c", "image": HELLO, "volumeMounts": at, **container}]
    volumes = [{"name": "v", **volume}]
    spec = {"terminationGracePeriodSeconds": 5, "containers": containers, "volumes": volumes}
    apply(host, "Pod", name, spec)


def apply(host: Host, kind: str, name: str, spec: dict) -> None:
    doc = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
    host.run("edgek apply -f -", json.dumps(doc))


def test_every_image_uses_the_folder_with_the_owners_that_docker_gives(boot):
    host = boot("owners")
    host.run("useradd --system --non-unique -u 999 -U -d /var/lib/edgek -s /bin/false edgek")
    environments.install(host, "--sample")
    host.run("edgek delete deployment/hello service/hello")
    with cache.postgres().open("rb") as archive:
        cache.sh(*host.command("edgek", "image", "import", "-"), stdin=archive)
    host.run(LEFT_BY_DOCKER)
    before, give = host.run(OWNERS), "edgek host folder /srv/app --keep-owners"
    assert "add --trust-edgek" in host.attempt(give).stderr
    assert "become root" in host.run(f"script -qec '{give}' /dev/null", "y\n")
    assert host.run(OWNERS) == before

    spec, size = {"accessModes": ["ReadWriteOnce"], "storageClassName": ""}, {"storage": "1Gi"}
    source = {"path": "/srv/app/db/data", "type": "DirectoryOrCreate"}
    apply(host, "PersistentVolume", "db", spec | {"capacity": size, "hostPath": source})
    apply(host, "PersistentVolumeClaim", "db", spec | {"resources": {"requests": size}})
    claim, data = {"persistentVolumeClaim": {"claimName": "db"}}, {"/var/lib/postgresql/data": ""}
    env = [{"name": "POSTGRES_PASSWORD", "value": "x"}]
    pod(host, "db", claim, data, image=cache.POSTGRES, env=env)
    script = "echo 999 >> /old/file; touch /old/new; exec sleep 1000"
    user = {"command": ["sh", "-ec", script], "securityContext": {"runAsUser": 999}}
    pod(host, "user", {"hostPath": {"path": "/srv/app/old"}}, {"/old": ""}, **user)
    script = "echo root >> /file; cp /bin/busybox /new/x; chmod 4755 /new/x; exec sleep 1000"
    root, parts = {"command": ["sh", "-ec", script]}, {"/file": "config/file", "/new": "new"}
    pod(host, "root", {"hostPath": {"path": "/srv/app"}}, parts, **root)
    pod(host, "made", {"hostPath": {"path": "/srv/app/config/made"}}, {"/made": ""})
    host.run("edgek wait pod/db pod/user pod/root pod/made --for=condition=Ready --timeout=200s")
    ask = "edgek exec db -- psql -U postgres -c 'create table t (n int)'"
    until(lambda: host.attempt(ask).returncode == 0, "PostgreSQL", PATIENCE_S)

    expected = {
        "db": "0:755", "db/data": "999:700", "db/data/PG_VERSION": "999:600", "old/new": "999:644",
        "config/file": "1000:600", "config/made": "0:755", "new": "0:755", "new/x": "0:4755",
    }  # fmt: skip
    found = host.run(f"cd /srv/app; stat -c %u:%a {' '.join(expected)}").split()
    assert dict(zip(expected, found, strict=True)) == expected
    assert host.run("cat /srv/app/config/file /srv/app/old/file") == "root\n999\n"
    assert "nosuid" in host.run("findmnt -no OPTIONS -T /var/lib/edgek-folders/*-owners")
    assert host.attempt("findmnt /srv/app").returncode != 0  # A mount would stop hard links.
    assert "new/x" in host.attempt("edgek doctor").stdout

    revoke = "edgek host revoke folder /srv/app"
    assert "Stop what uses it" in host.attempt(revoke).stderr
    host.run("edgek delete pod/db pod/user pod/root pod/made")
    until(lambda: host.attempt(revoke).returncode == 0, "the end of the containers", PATIENCE_S)
    assert host.run("stat -c %u:%a /srv/app/new/x") == "0:755\n"
    assert host.run(OWNERS) == before
