"""The host of two Compose projects dies, and the owner goes on with the survivor alone."""

import json
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.projects import WIKI, import_image
from tests.e2e.harness.volumes import shell
from tests.support.polling import until_equal
from tests.support.storage.offsitekit import backup_schedule

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(900),
    pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed"),
]

NAME = "failover"
# `app` has no data, and ends whenever `db` does not answer.
BLOG = """\
x-service: &service
  image: localhost/diary:1
  restart: always
  stop_grace_period: 0s
services:
  app:
    <<: *service
    command: [sh, -c, "while timeout 2 wget -q -O /row db/1; do sleep 1; done; exit 1"]
  db:
    <<: *service
    command: [httpd, -f, -h, /rows]
    expose: [80]
    volumes: ["./rows:/rows", "./db.conf:/db.conf:ro"]
    x-edgek: {data: {/rows: true, /db.conf: true}, replica: {interval: 1h}}
"""
LED = """\
apiVersion: edgek.dev/v1
kind: GitSource
metadata: {name: site}
spec: {url: "file://TOP/site", branch: main}
---
apiVersion: cert-manager.io/v1
kind: ClusterIssuer
metadata: {name: own}
spec: {selfSigned: {}}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: web}
spec: {secretName: web, dnsNames: [web.test], issuerRef: {kind: ClusterIssuer, name: own}}
"""


def compose(node: Node, folder: Path, *words: str) -> subprocess.CompletedProcess[str]:
    return node.run("edgek", "compose", "-f", str(folder / "compose.yaml"), *words, timeout=300)


def commit(node: Node, top: Path, name: str) -> None:
    doc = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}
    (top / "site" / f"{name}.yaml").write_text(json.dumps(doc))
    shell(node, top / "site", "git add . && git -c user.name=a -c user.email=a@b commit -qm more")


def set_up(one: Node, top: Path) -> None:
    """The first host gets the projects, and leads the backups, a GitSource and a certificate."""
    top.chmod(0o777)
    import_image(one, top, "1")
    for name, text in (("blog", BLOG), ("wiki", WIKI)):
        shell(one, top, f"mkdir -p apps/{name}/rows")
        shell(one, top / "apps" / name, "echo a >db.conf; echo row >rows/1")
        (top / "apps" / name / "compose.yaml").write_text(text)
        compose(one, top / "apps" / name, "up", "-d")
    shell(one, top, "mkdir backups; git init -q -b main site")
    commit(one, top, "first")
    password = "--from-literal=RESTIC_PASSWORD=sesame"
    one.edgek("create", "secret", "generic", "backup", "-n", "kube-system", password)
    one.apply(LED.replace("TOP", str(top)))
    one.apply(json.dumps(backup_schedule(repository=str(top / "backups"))))


def is_prepared(node: Node) -> bool:
    replicas = node.json("get", "vr", "-A")["items"]
    has_copies = len(replicas) == 3 and all(r.get("status", {}).get("copy") for r in replicas)
    return has_copies and bool(last_backup(node))


def last_backup(node: Node) -> str:
    return node.json("get", "backupschedule/nightly").get("status", {}).get("lastSuccessTime", "")


def has_restarted(node: Node) -> bool:
    pods = node.json("get", "pods", "-n", "blog")["items"]
    here = (pod for pod in pods if pod["spec"].get("nodeName") == node.name)
    statuses = (c for pod in here for c in pod["status"].get("containerStatuses", ()))
    return any(status["restartCount"] >= 2 for status in statuses)


def test_the_survivor_takes_over_the_projects_and_all_that_the_dead_host_led() -> None:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name, hosts(2, NAME) as (one, two):
        top = Path(name)
        set_up(one, top)
        until_equal(lambda: is_prepared(two), True, 240)
        backed_up = last_backup(two)

        cluster("kill", one.name, name=NAME)
        (top / "apps/blog").rename(top / "dead-blog")  # Light hosts share their folders.
        until_equal(lambda: has_restarted(two), True, 180)
        status = two.run("edgek", "status", check=False).stdout
        assert "Unsettled: 1 problem" in status
        assert "It has the data of blog, wiki" in status
        assert "`edgek node failover node1`" in status
        assert "edgek compose -p blog logs" not in status
        assert "home node back" not in status

        said = two.edgek("node", "failover", one.name, "--yes", timeout=300)
        assert "The data now goes into the folders" not in said  # blog starts in its folder.
        assert "wiki/rows on node2 holds other files" in said
        assert "unreachable" not in compose(two, top / "apps/blog", "ps").stderr
        assert (top / "apps/blog/db.conf").read_text() == "a\n"
        read = "exec", "-n", "blog", "deploy/app", "--", "cat", "/row"
        until_equal(lambda: two.edgek(*read, check=False), "row\n")

        (top / "apps/wiki").rename(top / "dead-wiki")
        said = two.edgek("node", "failover", one.name, "--yes", timeout=300)
        assert "Running again: wiki. The data now goes into the folders" in said
        assert (top / "apps/wiki/rows/1").read_text() == "row\n"

        commit(two, top, "second")
        two.edgek("sync", "site", "--wait")
        two.edgek("get", "configmap/second")
        two.edgek("delete", "secret/web")
        until_equal(lambda: two.run("edgek", "get", "secret/web", check=False).returncode, 0)
        two.edgek("annotate", "backupschedule/nightly", "edgek.dev/run=1", "--overwrite")
        until_equal(lambda: last_backup(two) > backed_up, True, 180)

        import_image(two, top, "2")
        compose(two, top / "apps/wiki", "pull")
        compose(two, top / "apps/wiki", "up", "-d")
        mark = "exec", "-n", "wiki", "deploy/web", "--", "sh", "-c", "echo $MARK"
        until_equal(lambda: two.edgek(*mark, check=False), "2\n", 120)
        two.edgek("node", "remove", one.name, "--yes")
