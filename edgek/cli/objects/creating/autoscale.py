"""`edgek autoscale`: creates a HorizontalPodAutoscaler, as `kubectl autoscale` does."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import click

from edgek.cli import options, pod_arguments
from edgek.cli.output import formats as output
from edgek.client.failure import Failure
from edgek.client.http import Client


@click.command(
    epilog=options.examples("""
edgek autoscale deploy/web --max 10
edgek autoscale deploy/web --min 2 --max 10 --cpu 60%
edgek autoscale sts/cache --max 5 --memory 200Mi
""")
)
@options.objects_argument("KIND NAME | KIND/NAME", required=True)
@click.option("--min", "least", type=int, default=1, metavar="N", help="The fewest replicas.")
@click.option("--max", "most", type=int, required=True, metavar="N", help="The most replicas.")
@click.option("--cpu", metavar="TARGET", help="Such as 60% of the request, or 200m. Default: 80%.")
@click.option("--cpu-percent", type=int, hidden=True)
@click.option("--memory", metavar="TARGET", help="Such as 60% of the request, or 200Mi.")
@click.option("--name", help="The autoscaler's name. Default: the workload's name.")
@options.namespace_option
def autoscale(
    args: tuple[str, ...],
    least: int,
    most: int,
    cpu: str | None,
    cpu_percent: int | None,
    memory: str | None,
    name: str | None,
    namespace: str,
) -> None:
    """Scale a workload by its cpu or memory use. For other sensors, apply an Autoscaler."""
    client = Client()
    target = pod_arguments.target(client, namespace, *args)
    if not target.kind.scale:
        raise Failure(f"a {target.kind.name} has no replicas", "name a workload such as deploy/web")
    found = client.get(target.kind.path(namespace, target.name))
    goals = {"cpu": cpu if cpu_percent is None else f"{cpu_percent}%", "memory": memory}
    reference = {"apiVersion": found["apiVersion"], "kind": found["kind"], "name": target.name}
    spec = {
        "scaleTargetRef": reference,
        "minReplicas": least,
        "maxReplicas": most,
        "metrics": [_metric(resource, goal) for resource, goal in goals.items() if goal],
    }
    name = name or target.name
    path = f"/apis/autoscaling/v2/namespaces/{quote(namespace, safe='')}/horizontalpodautoscalers"
    client.post(path, {"metadata": {"name": name}, "spec": spec})
    output.write(f"horizontalpodautoscaler.autoscaling/{name} autoscaled\n")


def _metric(resource: str, goal: str) -> dict[str, Any]:
    target: dict[str, Any] = {"type": "AverageValue", "averageValue": goal}
    if goal.endswith("%") and goal[:-1].isdecimal():
        target = {"type": "Utilization", "averageUtilization": int(goal[:-1])}
    elif goal.endswith("%") or goal.replace(".", "").isdecimal():  # 60 would mean 60 cores.
        amount = "200m" if resource == "cpu" else "200Mi"
        hint = f"write a whole percentage such as 60%, or an amount with a unit such as {amount}"
        raise Failure(f"--{resource} {goal} is not a target", hint)
    return {"type": "Resource", "resource": {"name": resource, "target": target}}
