"""A server and two benches, which lose power while a sweep runs on them."""

import json

import pytest

from tests.e2e.conftest import cluster, hosts
from tests.e2e.harness.three_hosts import HELLO, everywhere, members, ready
from tests.support.polling import until

NAME = "night"
PART_TIME = "edgek.dev/part-time"
pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]


def sweep(name, restart):
    container = {"name": "work", "image": "localhost/edgek-hello:1", "command": ["sleep", "3600"]}
    pod = {"restartPolicy": restart, "nodeSelector": {PART_TIME: "true"}, "containers": [container]}
    spec = {"completionMode": "Indexed", "completions": 2, "parallelism": 2, "backoffLimit": 1}
    spec["template"] = {"spec": pod}
    doc = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": spec}
    return f"---\n{json.dumps(doc)}\n"


def starts(server):
    """Return when each running container of the sweeps started."""
    pods = server.json("get", "pods", "-l", "job-name")["items"]
    states = (c["state"] for pod in pods for c in pod["status"].get("containerStatuses", ()))
    return [state["running"]["startedAt"] for state in states if "running" in state]


def test_a_power_cut_fails_no_sweep_and_the_service_stays_on_the_server():
    with hosts(3, NAME) as nodes:
        server, *benches = nodes
        server.edgek("label", "node", *(bench.name for bench in benches), f"{PART_TIME}=true")
        server.apply(sweep("never", "Never") + sweep("again", "OnFailure"))
        server.apply(HELLO.replace("replicas: 2", "replicas: 1"))
        until(lambda: len(starts(server)) == 4 and ready(server), "the pods run", 120)
        server.settled()
        evening, service = max(starts(server)), ready(server)
        assert set(service.values()) == {server.name}

        for bench in benches:
            cluster("kill", bench.name, name=NAME)
        until(lambda: list(members(server).values()).count("dead") == 2, "the night", 60)
        server.edgek("create", "deployment", "dash", "--image", "localhost/edgek-hello:1")
        for bench in benches:
            cluster("restart", bench.name, name=NAME)
        everywhere(nodes, lambda node: set(members(node).values()) == {"alive"})
        until(lambda: sum(at > evening for at in starts(server)) == 4, "the sweeps go on", 180)

        # This service's spare pods move to the benches, which shows that rebalancing has begun.
        server.edgek("cordon", *(bench.name for bench in benches))
        server.edgek("scale", "deployment/dash", "--replicas=3")
        server.edgek("rollout", "status", "deployment/dash")
        server.edgek("uncordon", *(bench.name for bench in benches))

        def places():
            pods = server.json("get", "pods", "-l", "app=dash")["items"]
            return sorted(pod["spec"].get("nodeName", "") for pod in pods)

        until(lambda: places() == [node.name for node in nodes], "the pods spread out", 180)
        server.settled()
        assert ready(server) == service
        for job in server.json("get", "jobs")["items"]:
            assert (job["status"].get("active"), job["status"].get("failed")) == (2, None)
