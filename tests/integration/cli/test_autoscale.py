"""`edgek autoscale` against a server."""

import json

from tests.integration.cli.helpers import HPA, app
from tests.support.server.command import Edgek
from tests.support.server.serverkit import serving


async def test_autoscale_creates_a_horizontal_pod_autoscaler(tmp_path):
    async with serving() as world:
        edgek = Edgek(world, tmp_path)
        apps = f"{app('Deployment', 'web')}---{app('DaemonSet', 'agent')}"
        await edgek("apply", "-f", "-", stdin=apps.encode())
        assert "has no replicas" in await edgek("autoscale", "ds/agent", "--max=3", code=1)
        assert "60%" in await edgek("autoscale", "deploy/web", "--max=3", "--cpu=60", code=1)
        goals = ("--cpu=60%", "--memory=200Mi")
        assert "web autoscaled" in await edgek(
            "autoscale", "deploy/web", "--min=2", "--max=5", *goals
        )
        spec = json.loads(await edgek("get", "hpa", "web", "-o", "json"))["spec"]
    assert spec["scaleTargetRef"] == {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}
    assert (spec["minReplicas"], spec["maxReplicas"]) == (2, 5)
    assert [metric["resource"] for metric in spec["metrics"]] == [
        {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 60}},
        {"name": "memory", "target": {"type": "AverageValue", "averageValue": "200Mi"}},
    ]


async def test_scale_says_how_to_pause_and_every_view_shows_the_pause(tmp_path):
    async with serving() as world:
        edgek, both = Edgek(world, tmp_path), f"{app('Deployment', 'web')}---{HPA}".encode()
        await edgek("apply", "-f", "-", stdin=both)
        assert "Warning" not in await edgek("scale", "deploy/web", "--replicas=0")  # It is off.
        warning = await edgek("scale", "deploy/web", "--replicas=3")
        assert "will undo this; to keep them, first run: edgek rollout pause hpa/web" in warning
        await edgek("rollout", "pause", "-f", "-", stdin=both)  # This means the Deployment.
        assert "is not paused" in await edgek("rollout", "resume", "hpa/web", code=1)
        await edgek("rollout", "pause", "hpa/web")
        assert "Warning" not in await edgek("scale", "deploy/web", "--replicas=4")
        for view in (["get", "hpa"], ["loops"], ["why", "hpa/web"]):
            assert "paused" in await edgek(*view)
        await edgek("rollout", "resume", "-f", "-", stdin=HPA.encode())
        assert "paused" not in await edgek("get", "hpa", "-o", "json")
