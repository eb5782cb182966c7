"""The official Python client and kr8s, unmodified, with an object of every Kubernetes kind."""

import json
import re
import subprocess
import sys

import pytest
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import PutStatus
from tests.reference import exchanges
from tests.reference.recorded_api import allocating


def official(url):
    from kubernetes import client, watch

    connection = client.ApiClient(client.Configuration(host=url))
    for case in exchanges.OBJECTS:
        kind, name = exchanges.kind_of(case), case.lower().replace(".", "-")
        doc = exchanges.sample(case, name)
        group, _, version = doc["apiVersion"].rpartition("/")
        words = (group.removesuffix(".k8s.io") or "core").title().replace(".", "")
        api = getattr(client, f"{words}{version.upper()}Api")(connection)
        noun = "_namespaced" * kind.namespaced + re.sub("([A-Z])", r"_\1", kind.name).lower()
        create, read, list_, patch, replace, delete = (
            getattr(api, verb + noun)
            for verb in ("create", "read", "list", "patch", "replace", "delete")
        )
        where = {"namespace": "default"} if kind.namespaced else {}
        assert create(body=doc, **where).metadata.uid
        labels = {"metadata": {"labels": {"case": name}}}
        assert patch(name, body=labels, **where).metadata.labels["case"] == name
        found = read(name, **where)
        assert replace(name, body=found, **where).metadata == found.metadata, case
        assert name in [item.metadata.name for item in list_(**where).items]
        events = watch.Watch().stream(list_, label_selector=f"case={name}", **where)
        assert next(events)["object"].metadata.uid == found.metadata.uid
        events.close()
        if kind.name != "Node":
            delete(name, **where)
    budgets = client.PolicyV1Api(connection).list_namespaced_pod_disruption_budget("default")
    assert budgets.items[0].status.conditions[0].message == ""
    assert client.VersionApi(connection).get_code().minor == "34"


def with_kr8s(url):
    import kr8s
    from kr8s.objects import object_from_spec

    api = kr8s.api(url=url)
    for case in ("Pod", "Service", "ConfigMap", "Secret", "Deployment", "CronJob", "Ingress"):
        made = object_from_spec(exchanges.sample(case), api=api)
        made.create()
        made.label({"case": "kr8s"})
        (found,) = api.get(made.plural, label_selector={"case": "kr8s"})
        assert found.metadata.uid == made.metadata.uid
        made.delete()
        assert not made.exists()


@pytest.mark.parametrize("script", ["official", "with_kr8s"])
async def test_client(script, tmp_path):
    """In a process of its own, because the libraries are large and leave threads behind."""
    async with allocating() as world:
        budget = exchanges.sample("PodDisruptionBudget", "first")
        await (await world.client()).ask("POST", exchanges.collection(budget["kind"]), budget)
        allowed = {
            "type": "Allowed",
            "status": "True",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }
        key = ObjectKey(budget["kind"], "default", "first")
        await world.store.commit([PutStatus(key, {"conditions": [allowed]})])
        url = f"http://127.0.0.1:{await world.tcp_proxy()}"
        code = f"from {__name__} import {script}; {script}({json.dumps(url)})"
        done = await trio.run_process(
            [sys.executable, "-c", code], capture_stdout=True, stderr=subprocess.STDOUT,
            check=False, env={"HOME": str(tmp_path)}, cwd=exchanges.FOLDER.parents[1],
        )  # fmt: skip
        assert done.returncode == 0, done.stdout.decode()
