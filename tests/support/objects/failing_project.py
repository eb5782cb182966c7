"""A Compose project whose services all lack their images."""

import json

from tests.support.benches.controllerkit import Bench, facts
from tests.support.objects.compose import Result
from tests.support.objects.verdicts import container


def failing_project(count):
    bench = Bench(host=facts(pods=10 * count))
    services = {f"app{n}": {"image": f"missing{n}:1", "restart": "always"} for n in range(count)}
    file = json.dumps({"name": "default", "services": services})
    bench.apply(*map(json.dumps, Result(file).docs.values()))
    bench.settle()
    for pod in bench.pods():
        name = pod.spec.containers[0].name
        container(bench, pod, waiting="ImagePullBackOff", message="not found", name=name)
    bench.settle()
    return bench
