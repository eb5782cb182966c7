"""Jobs for a real host that has room for one of them. The first runs until it is told to end."""

import json

from edgek.api.quantity import Quantity

NAMES = ["pear", "apple", "quince"]  # in the order of the queue
END_THE_FIRST = "exec", "job/pear", "--", "touch", "/tmp/end"


def manifest(node):
    """`node` is the host's Node, as JSON."""
    millicores = int(Quantity.parse(node["status"]["allocatable"]["cpu"]).value * 600)

    def job(name):
        wait = "until test -e /tmp/end; do sleep 1; done; " if name == NAMES[0] else ""
        container = {
            "name": "work",
            "image": "localhost/edgek-hello:1",
            "command": ["sh", "-c", f"{wait}sleep 1"],
            "resources": {"requests": {"cpu": f"{millicores}m"}},
        }
        spec = {
            "restartPolicy": "Never",
            "nodeSelector": {"kubernetes.io/hostname": node["metadata"]["name"]},
            "containers": [container],
        }
        head = {"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}}
        return json.dumps({**head, "spec": {"template": {"spec": spec}}})

    return "\n---\n".join(map(job, NAMES))


def places(table):
    """Return the waiting Jobs in the order that the table of `edgek get jobs` gives them."""
    rows = (line.split() for line in table.splitlines())
    found = {word: row[0] for row in rows for word in row if word.startswith("Queued:")}
    return [found[word] for word in sorted(found)]


def starts(pods):
    """Return the Job of each pod, in the order in which they were given a host."""
    bound = (
        (condition["lastTransitionTime"], pod["metadata"]["labels"]["job-name"])
        for pod in pods
        for condition in pod["status"]["conditions"]
        if condition["type"] == "PodScheduled"
    )
    return [name for _, name in sorted(bound)]
