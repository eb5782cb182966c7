"""Real kubectl with HorizontalPodAutoscalers of both versions."""

import re

import orjson

from edgek.api import manifest
from tests.support.server.kubectl import kubectl, pytestmark  # noqa: F401

V1 = """
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: old}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: other}
  maxReplicas: 4
  targetCPUUtilizationPercentage: 30
"""


async def test_autoscale_get_describe_and_apply(kubectl):  # noqa: F811
    file = str(kubectl.manifest)
    await kubectl("apply", "-f", file)
    await kubectl("autoscale", "deploy/web", "--min=2", "--max=9", "--cpu-percent=50")
    assert re.search(r"Deployment/web +cpu: <unknown>/50% +2 +9", await kubectl("get", "hpa"))
    assert re.search(r"Max replicas: +9", await kubectl("describe", "hpa", "web"))
    advice = "edgek rollout pause hpa/web"
    assert advice in await kubectl("patch", "deploy/web", "-p", '{"spec":{"replicas":5}}')
    assert advice not in await kubectl("label", "deploy/web", "a=b")
    assert advice in await kubectl("scale", "deploy/web", "--replicas=6")
    keda = "autoscaling.keda.sh/paused"
    assert "is ignored" in await kubectl(
        "annotate", "hpa/web", f"{keda}=true", f"{keda}-replicas=1"
    )
    assert advice not in await kubectl("scale", "deploy/web", "--replicas=7")
    items = [m.doc for m in manifest.load(kubectl.manifest.read_bytes() + b"\n---" + V1.encode())]
    kubectl.manifest.write_bytes(orjson.dumps({"items": items}))
    await kubectl("create", "--raw", "/apis/edgek.dev/v1/apply", "-f", file)
    assert await kubectl("get", "deploy/web", "-o", "jsonpath={.spec.replicas}") == "7"

    await kubectl("patch", "hpa", "old", "-p", '{"spec":{"behavior":{"scaleUp":{}}}}')
    kubectl.manifest.write_text(V1.replace("30", "40"))
    assert "configured" in await kubectl("apply", "-f", file)
    path = "jsonpath={.spec.metrics[*].resource.target.averageUtilization} {..selectPolicy}"
    assert await kubectl("get", "hpa", "old", "-o", path) == "40 Max Max"
    path = "jsonpath={.items[*].spec.targetCPUUtilizationPercentage}"
    assert await kubectl("get", "horizontalpodautoscalers.v1.autoscaling", "-o", path) == "40 50"
