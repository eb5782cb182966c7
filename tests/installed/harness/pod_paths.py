"""What the tests of the pods' path share: a web server on each host, and pods' real packets."""

from __future__ import annotations

import json
from itertools import permutations

from edgek.client.routes import cluster
from edgek.host.install import sample
from tests.installed.harness import environments, releases
from tests.installed.harness.host import AS_EDGEK, PATIENCE_S, Host
from tests.support import agent_socket, release
from tests.support.network.netns import Namespace
from tests.support.polling import until, until_equal

LARGE_BYTES = 100_000
WEB = f"""
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: web}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
        - name: web
          image: {sample.IMAGE}
          command: [sh, -c, "head -c {LARGE_BYTES} /dev/zero > /www/large; exec /entrypoint"]
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80, targetPort: 8080}}]}}
"""
ALL, ONLY_SMALL, NOTHING = "all arrives", "only small packets arrive", "nothing arrives"


def install(host: Host, is_released: bool = False) -> str:
    """Install edgek with the sample's image, and return what the installer said."""
    said = releases.install(host, release.LAST) if is_released else environments.install(host)
    host.path("/root/hello.tar").write_bytes(sample.archive())
    host.run("edgek image import - < hello.tar")
    return said


def name_of(host: Host) -> str:
    return host.path("/etc/hostname").read_text().strip()


def said(host: Host, command: str, stdin: str = "") -> str:
    """Return all that a command prints, as one line, whatever its exit code."""
    done = host.attempt(command, stdin)
    return " ".join(f"{done.stdout} {done.stderr}".split())


class RunningPod(Namespace):
    """The network namespace of a pod that runs on a rig, for this machine's programs."""

    def __init__(self, host: Host, selector: str = "-l app=web") -> None:
        def running() -> list[dict]:
            pods = host.find(f"pods {selector}").get("items", ())
            own = (pod for pod in pods if pod["spec"].get("nodeName") == name_of(host))
            staying = (pod for pod in own if "deletionTimestamp" not in pod["metadata"])
            return [pod for pod in staying if pod["status"].get("phase") == "Running"]

        (pod,) = until(running, f"a pod {selector} on {name_of(host)}", PATIENCE_S)
        container = pod["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2]
        (facts,) = json.loads(host.run(f"{AS_EDGEK} podman container inspect {container}"))
        self.name, self.address = pod["metadata"]["name"], pod["status"]["podIP"]
        self.path = str(host.path(f"/proc/{facts['State']['Pid']}/ns/net"))

    def reaches(self, other: RunningPod) -> str:
        """Fetch a small and a large file from the other's web server."""
        fetch = f"curl --noproxy '*' -sm 3 http://{other.address}:8080"
        if not self.sh(f"{fetch}/", check=False):
            return NOTHING
        return ALL if len(self.sh(f"{fetch}/large", check=False)) == LARGE_BYTES else ONLY_SMALL


def assert_pods_talk(*hosts: Host) -> None:
    for one, other in permutations([RunningPod(host) for host in hosts], 2):
        until_equal(lambda one=one, other=other: one.reaches(other), ALL, PATIENCE_S)


def pod_paths_of(host: Host) -> dict[str, dict]:
    """Return the `podPath` of each member that has one in `edgek members -o json`."""
    rows = agent_socket.ask(host.socket, f"{cluster.BASE}/membership")["members"]
    return {row["name"]: row["podPath"] for row in rows if "podPath" in row}
