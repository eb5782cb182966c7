"""kubectl debug and apply --prune, and how a refusal reaches kubectl and Helm."""

import json
import os
import subprocess

import pytest
import trio
import yaml

from tests.support.clients import HELM, KUBECTL, needs
from tests.support.server.serverkit import serving

pytestmark = needs("kubectl")

POD = """
apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  terminationGracePeriodSeconds: 0
  automountServiceAccountToken: false
  enableServiceLinks: false
  hostname: h
  subdomain: s
  nodeSelector: {a: b}
  imagePullSecrets: [{name: pull}]
  hostAliases: [{ip: 192.0.2.1, hostnames: [a]}]
  dnsConfig: {nameservers: [192.0.2.2], searches: [a], options: [{name: ndots, value: "1"}]}
  tolerations: [{key: a, operator: Equal, value: b, effect: NoExecute, tolerationSeconds: 0}]
  securityContext:
    {runAsUser: 0, runAsGroup: 1, fsGroup: 2, supplementalGroups: [0, 3], runAsNonRoot: false,
     seccompProfile: {type: RuntimeDefault}, fsGroupChangePolicy: Always}
  topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule, labelSelector: {}}
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: a, operator: In, values: [b]}]}]
      preferredDuringSchedulingIgnoredDuringExecution:
      - {weight: 1, preference: {matchExpressions: [{key: a, operator: Exists}]}}
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
      - {weight: 2, podAffinityTerm: {topologyKey: a, labelSelector: {matchLabels: {a: b}}}}
  volumes:
  - {name: a, emptyDir: {}}
  - {name: b, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
  - {name: c, hostPath: {path: /srv, type: Directory}}
  - {name: d, secret: {secretName: s, defaultMode: 256, items: [{key: k, path: p, mode: 0}]}}
  - {name: e, configMap: {name: m, optional: true}}
  - {name: f, persistentVolumeClaim: {claimName: c, readOnly: true}}
  - {name: g, downwardAPI: {items: [{path: n, fieldRef: {fieldPath: metadata.name}}]}}
  - name: h
    projected:
      sources:
      - {secret: {name: s, optional: true}}
      - {serviceAccountToken: {path: t, audience: a, expirationSeconds: 600}}
  - name: i
    ephemeral:
      volumeClaimTemplate:
        spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  initContainers: [{name: side, image: "x:1", restartPolicy: Always}]
  containers:
  - name: c
    image: x:1
    command: [a]
    args: ["", b]
    workingDir: /w
    stdin: true
    tty: true
    ports: [{name: http, containerPort: 80, hostPort: 8080}]
    resources: {limits: {cpu: 500m}, requests: {memory: 1Mi}}
    volumeMounts: [{name: a, mountPath: /a, subPath: b, readOnly: true}]
    envFrom: [{prefix: P, configMapRef: {name: m}}, {secretRef: {name: s, optional: true}}]
    env:
    - {name: A, value: b}
    - {name: B, valueFrom: {secretKeyRef: {name: s, key: k}}}
    - {name: C, valueFrom: {resourceFieldRef: {resource: limits.cpu}}}
    - {name: D, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1m}}}
    livenessProbe: {httpGet: {path: /, port: http, httpHeaders: [{name: a, value: b}]}}
    readinessProbe: {tcpSocket: {port: 80}, initialDelaySeconds: 2, failureThreshold: 7}
    startupProbe: {grpc: {port: 81, service: s}}
    lifecycle: {postStart: {exec: {command: [a]}}, preStop: {sleep: {seconds: 0}}}
    securityContext:
      {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, runAsUser: 0,
       capabilities: {add: [CHOWN], drop: [ALL]}}
"""


@pytest.fixture
async def run(tmp_path):
    """Runs kubectl or Helm against a server, and returns all of its output."""
    async with serving() as world:
        server = f"http://127.0.0.1:{await world.tcp_proxy()}"
        env = {"HOME": str(tmp_path), "KUBECONFIG": os.devnull, "KUBECTL_APPLYSET": "true"}

        async def run(program, *words, stdin="", code=0):
            flag = "--server" if program == KUBECTL else "--kube-apiserver"
            done = await trio.run_process(
                [program, flag, server, *words], stdin=stdin.encode(), env=env, check=False,
                capture_stdout=True, stderr=subprocess.STDOUT,
            )  # fmt: skip
            assert done.returncode == code, done.stdout.decode()
            return done.stdout.decode()

        run.world = world
        yield run


def manifest(kind, name, **rest):
    meta = {"name": name, "labels": {"app": "a"}}
    return json.dumps({"apiVersion": "v1", "kind": kind, "metadata": meta, **rest}) + "\n"


async def test_a_copy_for_debugging_keeps_every_field(run):
    client, pods = await run.world.client(), "/api/v1/namespaces/default/pods"
    made = await client.ask("POST", pods, yaml.safe_load(POD))
    assert made.status == 201, made.body
    flags = ("--copy-to=copy", "--set-image=c=x:1", "--share-processes=false")
    keep = ("--keep-liveness", "--keep-readiness", "--keep-startup")
    await run(KUBECTL, "debug", "web", *flags, *keep)
    copy = (await client.ask("GET", f"{pods}/copy")).json()["spec"]
    assert copy.pop("shareProcessNamespace", False) is False
    assert copy == made.json()["spec"]


@pytest.mark.parametrize("scope", ["--selector=app=a", "--applyset=set"])
async def test_prune_deletes_what_is_no_longer_applied(run, scope):
    service = manifest("Service", "web", spec={"selector": {"a": "b"}, "ports": [{"port": 80}]})
    endpoints = manifest("Endpoints", "db", subsets=[{"addresses": [{"ip": "192.0.2.1"}]}])
    apply = (KUBECTL, "apply", "-f-", "--prune", "--namespace=default", scope)
    await run(*apply, stdin=service + endpoints + manifest("ConfigMap", "old"))
    lines = (await run(*apply, stdin=service)).splitlines()
    pruned = sorted(line for line in lines if line.endswith(" pruned"))
    assert pruned == ["configmap/old pruned", "endpoints/db pruned"]
    assert await run(KUBECTL, "get", "endpoints", "-o=name") == "endpoints/web\n"


@needs("helm")
async def test_a_refusal_names_the_setting_and_the_remedy(run, tmp_path):
    spec = {"type": "NodePort", "ports": [{"port": 80, "nodePort": 99}]}
    chart = tmp_path / "chart"
    (chart / "templates").mkdir(parents=True)
    (chart / "Chart.yaml").write_text("{apiVersion: v2, name: chart, version: 1.0.0}")
    (file := chart / "templates/service.yaml").write_text(manifest("Service", "web", spec=spec))
    for command in ((KUBECTL, "apply", "-f", file), (HELM, "install", "one", chart)):
        out = await run(*command, code=1)
        assert "set by node_port_min and node_port_max" in out
        assert "omit nodePort" in out


async def test_the_path_of_an_unsupported_kind_says_why(run):
    path = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
    assert "no leader election" in await run(KUBECTL, "get", "--raw", path, code=1)
