"""An unmodified kubectl in a real pod calls the API with the pod's token."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from tests.e2e.conftest import Node
from tests.support.polling import until_equal

pytestmark = pytest.mark.timeout(300)

CLIENT = """
apiVersion: v1
kind: Namespace
metadata: {name: robots}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: reader, namespace: robots}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: closed, namespace: robots}
spec:
  podSelector: {}
  policyTypes: [Ingress, Egress]
  egress: [{ports: [{port: 53, protocol: UDP}]}]
---
apiVersion: v1
kind: Pod
metadata: {name: client, namespace: robots}
spec:
  serviceAccountName: reader
  terminationGracePeriodSeconds: 0
  securityContext: {runAsUser: 1000}
  volumes: [{name: tools, hostPath: {path: TOOLS}}]
  containers:
    - name: main
      image: localhost/edgek-hello:1
      securityContext: {readOnlyRootFilesystem: true}
      volumeMounts: [{name: tools, mountPath: /tools, readOnly: true}]
"""
ROLE = """
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: read-pods, namespace: robots}
rules: [{apiGroups: [""], resources: [pods], verbs: [list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader, namespace: robots}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: read-pods}
subjects: [{kind: ServiceAccount, name: reader, namespace: robots}]
"""
FILES = "/var/run/secrets/kubernetes.io/serviceaccount"


def test_a_pod_has_the_rights_of_its_account_until_it_is_deleted(node: Node) -> None:
    kubectl = shutil.which("kubectl") or pytest.skip("needs kubectl")
    if subprocess.run(["ldd", kubectl], capture_output=True, check=False).returncode == 0:
        pytest.skip(f"needs a kubectl that runs without a C library, unlike {kubectl}")

    def inside(*argv: str) -> str:
        done = node.run("edgek", "exec", "-n", "robots", "client", "--", *argv, check=False)
        return done.stdout + done.stderr

    def pods() -> str:
        return inside("/tools/kubectl", "get", "pods", "-o", "name")

    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        tools = Path(folder)
        tools.chmod(0o755)
        shutil.copy(kubectl, tools / "kubectl")
        try:
            node.apply(CLIENT.replace("TOOLS", folder))
            node.edgek(
                "wait", "-n", "robots", "pod/client", "--for=condition=Ready", "--timeout=90s"
            )
            until_equal(lambda: '"system:serviceaccount:robots:reader" cannot list' in pods(), True)
            node.apply(ROLE)
            until_equal(pods, "pod/client\n")
            token = inside("cat", f"{FILES}/token")
            (tools / "ca.crt").write_text(inside("cat", f"{FILES}/ca.crt"))
            (tools / "header").write_text(f"Authorization: Bearer {token}")

            def status_by_name() -> str:
                url = "https://kubernetes.default.svc.cluster.local/api/v1/namespaces/robots/pods"
                return node.run(
                    "curl", "-sS", "-m30", "-o/dev/null", "-w%{http_code}",
                    "--cacert", f"{folder}/ca.crt", "-H", f"@{folder}/header", url,
                ).stdout  # fmt: skip

            assert status_by_name() == "200"
            node.edgek("delete", "-n", "robots", "pod/client", "--timeout=90s")
            assert status_by_name() == "401"
        finally:
            node.edgek("delete", "namespace", "robots", "--ignore-not-found", "--timeout=90s")
