"""An arm64 Debian 12 under qemu installs the package, and forms a cluster with an amd64 host.

The tests build on each other. The amd64 host is asked wherever possible, as it is much faster.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import subprocess
from collections.abc import Iterator
from itertools import product

import pytest

from edgek.host.install import sample
from tests.installed.harness import cache
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.rig import SUBNET
from tests.machine import image_arm64
from tests.machine.machine import Arm64Machine
from tests.support.paths import ROOT
from tests.support.polling import until

TOOLS = ("qemu-system-aarch64", "qemu-img", "depmod", "docker-registry", "skopeo")
pytestmark = [
    pytest.mark.long,
    pytest.mark.emulated,
    pytest.mark.timeout(3600),
    pytest.mark.skipif(not all(map(shutil.which, TOOLS)), reason=f"needs {', '.join(TOOLS)}"),
]
SLOW_S = 1800
REGISTRY = f"{SUBNET}.1:5000"
# The emulator is many times slower than any real board, so both hosts get longer time-outs.
SETTINGS = f"""mkdir -p /etc/edgek
echo 'registries_insecure = ["{REGISTRY}"]' > /etc/edgek/agent.toml
echo 'gossip_preset = "wan"' >> /etc/edgek/agent.toml"""
PATIENT = """mkdir -p /etc/systemd/system/edgek.service.d
printf '[Service]\\nWatchdogSec=0\\nTimeoutStartSec=900\\n' \\
  > /etc/systemd/system/edgek.service.d/emulated.conf"""
WORKLOAD = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {{name: {name}}}
spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 10Mi}}}}}}
---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec: {{selector: {{app: {name}}}, ports: [{{port: 80, targetPort: 8080}}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  selector: {{matchLabels: {{app: {name}}}}}
  strategy: {{type: Recreate}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            preference:
              matchExpressions: [{{key: kubernetes.io/arch, operator: In, values: [arm64]}}]
      terminationGracePeriodSeconds: 1
      containers:
      - name: c
        image: {image}
        command: [sh, -c, 'uname -m >> /data/index.html; exec httpd -f -p 8080 -h /data']
        volumeMounts: [{{name: data, mountPath: /data}}]
      volumes: [{{name: data, persistentVolumeClaim: {{claimName: {name}}}}}]
---
"""


@pytest.fixture(scope="module")
def shelf(boot) -> Host:
    return boot("shelf")


@pytest.fixture(scope="module")
def pi(shelf, tmp_path_factory) -> Iterator[Arm64Machine]:
    machine = Arm64Machine(*image_arm64.build(), tmp_path_factory.mktemp("pi"))
    machine.plug_in(shelf.switch)
    with machine:
        yield machine


def pods(shelf: Host, app: str) -> list[dict]:
    return shelf.get(f"pods -l app={app}")["items"]


def page(shelf: Host, service: str) -> list[str]:
    address = shelf.get(f"service {service}")["spec"].get("clusterIP")  # It may come late.
    return shelf.attempt(f"curl -sm 5 http://{address}/").stdout.split() if address else []


def test_the_package_ends_with_a_ready_node(pi, tmp_path):
    file = shutil.copy(cache.one_file("arm64"), tmp_path)
    package = tmp_path / cache.sh(ROOT / "scripts/lib/deb.sh", file).strip()
    pi.run("cat > /tmp/edgek.deb", stdin=package.read_bytes(), timeout_s=SLOW_S)
    pi.run(f"{SETTINGS}\n{PATIENT}\napt-get install -y /tmp/edgek.deb", timeout_s=SLOW_S)
    node = json.loads(pi.out("edgek get node pi -o json", timeout_s=SLOW_S))["status"]
    assert node["nodeInfo"]["architecture"] == "arm64"
    assert ("Ready", "True") in [(it["type"], it["status"]) for it in node["conditions"]]


def test_it_joins_an_amd64_host_and_both_have_the_sample(pi, shelf):
    shutil.copy(cache.one_file(), shelf.path("/root/edgek"))
    shelf.run(f"{SETTINGS}\n./edgek install --sample")
    token = next(w for w in shelf.run("edgek token create").split() if w.startswith("edgek1_"))
    pi.run("edgek install --sample --join -", stdin=token.encode(), timeout_s=SLOW_S)
    specs = [image["spec"] for image in shelf.get("clusterimages")["items"]]
    built = sorted((spec["name"], spec["architecture"]) for spec in specs)
    assert built == [*product((sample.IMAGE, sample.SECOND_IMAGE), ("amd64", "arm64"))]


def test_pods_reach_each_other_by_name_and_a_volume_outlasts_its_pod(pi, shelf):
    shelf.run("edgek apply -f -", WORKLOAD.format(name="notes", image=sample.IMAGE))
    until(lambda: page(shelf, "notes") == ["aarch64"], "an answer from the arm64 pod", SLOW_S / 2)
    assert shelf.run("edgek exec deploy/hello -- wget -qO- http://notes/") == "aarch64\n"
    assert "hello-" in shelf.run("edgek exec deploy/notes -- wget -qO- http://hello/")
    shelf.run("edgek delete pod -l app=notes")
    until(
        lambda: page(shelf, "notes") == ["aarch64"] * 2, "the second line in the volume", SLOW_S / 2
    )


@pytest.fixture
def registry(shelf, tmp_path) -> Iterator[None]:
    """It has the sample for amd64 only: as `single:1`, and in the index `index:1`."""
    settings = {
        "version": "0.1", "http": {"addr": REGISTRY},
        "storage": {"filesystem": {"rootdirectory": str(tmp_path / "registry")}},
    }  # fmt: skip
    (tmp_path / "registry.yaml").write_text(json.dumps(settings))
    (tmp_path / "sample.tar").write_bytes(sample.archive())
    inside = ("nsenter", f"--net=/run/netns/{shelf.switch}")
    serve = [*inside, "docker-registry", "serve", tmp_path / "registry.yaml"]
    with subprocess.Popen(serve, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as server:
        try:
            until(
                lambda: not shelf.attempt(f"curl -s {REGISTRY}").returncode,
                "the registry",
                PATIENCE_S,
            )
            for name in ("single:1", "index:1"):
                ends = f"docker-archive:{tmp_path}/sample.tar", f"docker://{REGISTRY}/{name}"
                cache.sh(*inside, "skopeo", "copy", "--dest-tls-verify=false", "-f", "v2s2", *ends)
            url, kind = f"{REGISTRY}/v2/index/manifests/1", "application/vnd.docker.distribution"
            body = shelf.run(f"curl -sf -H 'Accept: {kind}.manifest.v2+json' {url}").encode()
            entry = {
                "mediaType": f"{kind}.manifest.v2+json", "size": len(body),
                "digest": f"sha256:{hashlib.sha256(body).hexdigest()}",
                "platform": {"os": "linux", "architecture": "amd64"},
            }  # fmt: skip
            kind += ".manifest.list.v2+json"
            index = json.dumps({"schemaVersion": 2, "mediaType": kind, "manifests": [entry]})
            shelf.run(f"curl -sf -X PUT -H 'Content-Type: {kind}' --data-binary @- {url}", index)
            yield
        finally:
            server.terminate()


def test_a_pod_goes_only_where_its_image_runs_or_says_why_it_cannot(pi, shelf, registry):
    images = {name: f"{REGISTRY}/{name}:1" for name in ("single", "index")}
    for name, image in images.items():
        shelf.run("edgek apply -f -", WORKLOAD.format(name=name, image=image))
        spec = {"nodeName": "pi", "containers": [{"name": "c", "image": image}]}
        meta = {"name": f"forced-{name}"}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": meta, "spec": spec}
        until(
            lambda name=name: page(shelf, name) == ["x86_64"],
            f"{name} on the amd64 host",
            SLOW_S / 2,
        )
        shelf.run("edgek apply -f -", json.dumps(pod))
    for name in images:

        def explained(name=name) -> bool:
            said = shelf.attempt(f"edgek why pod/forced-{name}").stdout
            return "but this host is arm64" in said and "only for amd64" in said

        until(explained, f"the reason why {name} cannot run on the arm64 host", SLOW_S / 2)
