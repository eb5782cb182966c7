"""Runs a real Kubernetes control plane, without kubelets, as a reference to compare edgek with.

It needs root, and PROGRAMS in the folder $EDGEK_KUBERNETES_BIN or on PATH. conda-forge has them in
the packages kubernetes-server and etcd.
"""

from __future__ import annotations

import json
import os
import secrets
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import requests

from tests.support.network import netns

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
URL = "https://127.0.0.1:6443"
START_S = 180.0


def why_not() -> str:
    """Return why the control plane cannot run on this machine, or ""."""
    if missing := [name for name in PROGRAMS if not _find(name)]:
        return f"needs {', '.join(missing)} on PATH or in the folder $EDGEK_KUBERNETES_BIN"
    return netns.why_not()


class ControlPlane:
    """The administrator's access to the API server. Its methods may be called from any thread."""

    def __init__(self, folder: Path) -> None:
        self.token = secrets.token_hex()
        self.certificate = folder / "apiserver.crt"
        self.kubeconfig = folder / "kubeconfig"
        self.pids: dict[str, int] = {}

    def request(self, method: str, path: str, **options) -> requests.Response:
        """Return the answer, whatever its status. The options are those of `requests`."""
        with requests.Session() as session:
            session.trust_env = False
            session.headers["Authorization"] = f"Bearer {self.token}"
            return session.request(method, URL + path, verify=str(self.certificate), **options)

    def call(self, method: str, path: str, body: object = None) -> dict:
        """Return the JSON of an answer that must be a success."""
        answer = self.request(method, path, json=body, timeout=60)
        assert answer.ok, f"{method} {path}: {answer.text}"
        return answer.json()

    def version(self) -> str:
        return self.call("GET", "/version")["gitVersion"]


@contextmanager
def control_plane(
    *, controllers: bool = True, stock: bool = False, endpoints: bool = False
) -> Iterator[ControlPlane]:
    """Start the API server and, with `controllers`, the controller manager and the scheduler.

    They run in a new network namespace. The calling thread is in it until the block ends, and so
    are the threads and processes that it starts. A Node stays as the caller writes it: nothing
    taints it or expects heartbeats from it. With `stock`, etcd syncs its writes and the API server
    has its watch cache, as a benchmark needs. With `endpoints`, it lists its own address in the
    Endpoints `kubernetes`.
    """
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="kubernetes")))
        stack.enter_context(stack.enter_context(netns.Namespace("kubernetes")).entered())
        plane = ControlPlane(folder)
        _write_credentials(plane, folder)

        def start(name: str, flags: str) -> None:
            log = stack.enter_context((folder / f"{name}.log").open("w"))
            argv = [_find(name), *flags.split()]
            process = subprocess.Popen(argv, cwd=folder, env={}, stdout=log, stderr=log)
            stack.enter_context(process)
            stack.callback(process.kill)
            plane.pids[name] = process.pid

        start("etcd", f"--data-dir=etcd --unsafe-no-fsync={not stock}")
        start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379 --cert-dir=. --bind-address=127.0.0.1 "
            "--advertise-address=192.0.2.1 "
            f"--endpoint-reconciler-type={'lease' if endpoints else 'none'} "
            "--token-auth-file=tokens.csv --authorization-mode=RBAC "
            "--service-account-key-file=sa.key --service-account-signing-key-file=sa.key "
            "--service-account-issuer=https://kubernetes.default.svc "
            "--service-cluster-ip-range=10.43.0.0/16 "
            f"--watch-cache={stock} "  # With an old etcd, the cache delays every new watch.
            "--disable-admission-plugins=TaintNodesByCondition,ServiceAccount",
        )
        _wait_for(plane, "/readyz", folder)
        if controllers:
            shared = "--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false "
            shared += "--kube-api-qps=500 --kube-api-burst=1000"
            own = "--controllers=*,-node-lifecycle-controller --pvclaimbinder-sync-period=1s"
            start("kube-controller-manager", f"{shared} {own}")
            start("kube-scheduler", shared)
            _wait_for(plane, "/api/v1/namespaces/default/serviceaccounts/default", folder)
        yield plane


def _find(name: str) -> str | None:
    return shutil.which(name, path=os.environ.get("EDGEK_KUBERNETES_BIN"))


def _write_credentials(plane: ControlPlane, folder: Path) -> None:
    subprocess.run(["openssl", "genrsa", "-out", folder / "sa.key", "2048"], check=True)
    (folder / "tokens.csv").write_text(f"{plane.token},admin,1,system:masters\n")
    cluster = {"server": URL, "certificate-authority": str(plane.certificate)}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "reference", "cluster": cluster}],
        "users": [{"name": "admin", "user": {"token": plane.token}}],
        "contexts": [{"name": "reference", "context": {"cluster": "reference", "user": "admin"}}],
        "current-context": "reference",
    }
    plane.kubeconfig.write_text(json.dumps(config))


def _wait_for(plane: ControlPlane, path: str, folder: Path) -> None:
    deadline = time.monotonic() + START_S
    while time.monotonic() < deadline:
        try:
            if plane.request("GET", path, timeout=10).ok:
                return
        except OSError:  # It does not listen yet, or has not written its certificate.
            pass
        time.sleep(0.5)
    logs = (f"--- {log.name}\n{log.read_text()[-1500:]}" for log in folder.glob("*.log"))
    raise AssertionError(f"Kubernetes did not answer {path}:\n" + "\n".join(logs))
