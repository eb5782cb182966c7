"""A workload on real hosts that is updated to good and bad versions."""

from __future__ import annotations

import json

from tests.e2e.conftest import Node
from tests.e2e.harness.postgres import APPS, import_image, ready_on, sql
from tests.installed.harness import cache
from tests.support.polling import until

ROWS = 1000
WAIT_S = 180
RESTORING = """\
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: postgres}
spec:
  targets: {selector: {matchLabels: {app: postgres}}}
  rollback: {probation: 5m, data: Restore}
"""
SECOND_CLAIM = """\
            - {name: more, mountPath: /more}
  volumeClaimTemplates:
    - metadata: {name: more}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""
BAD_MIGRATION = """\
echo 'delete from numbers where n % 2 = 0' | /entrypoint postgres --single postgres > /dev/null
echo "migration failed after $(echo 'select count(*) from numbers' |
  /entrypoint postgres --single postgres | grep -o 'count = "[0-9]*"')"
touch /more/damage
exit 1
"""


def start_postgres(node: Node) -> None:
    """Run PostgreSQL on this host, with a table and a policy."""
    import_image(node, cache.postgres())
    node.edgek("create", "secret", "generic", "postgres", "--from-literal=password=sesame")
    pinned = f"      nodeSelector: {{kubernetes.io/hostname: {node.name}}}\n      containers:"
    manifest = (APPS / "postgres.yaml").read_text().replace("      containers:", pinned)
    node.apply(manifest.replace("  volumeClaimTemplates:\n", SECOND_CLAIM))
    until(lambda: ready_on(node, "postgres"), "PostgreSQL is ready", WAIT_S)
    sql(node, "postgres", f"create table numbers as select generate_series(1, {ROWS}) n")
    node.apply(RESTORING.replace("5m", "1s"))
    until(lambda: "passed its probation" in why(node), "the first template is good", WAIT_S)
    node.apply(RESTORING)


def why(node: Node) -> str:
    return node.run("edgek", "why", "sts/postgres", check=False).stdout


def damage(node: Node) -> None:
    set_args(node, "sh", "-c", BAD_MIGRATION)


def set_args(node: Node, *args: str) -> None:
    spec = {"containers": [{"name": "postgres", "args": args}]}
    node.edgek("patch", "sts/postgres", "-p", json.dumps({"spec": {"template": {"spec": spec}}}))


def is_restored(node: Node) -> bool:
    volume = node.json("get", "pvc/data-postgres-0")["spec"]["volumeName"]
    return "-e2-" in volume and serves(node, "100")


def serves(node: Node, max_connections: str) -> bool:
    psql = ("psql", "-h", "127.0.0.1", "-U", "postgres", "-qAtc", "show max_connections")
    asked = node.run("edgek", "exec", "postgres-0", "--", *psql, check=False)
    return asked.stdout == f"{max_connections}\n"
