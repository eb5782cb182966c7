"""Sequences of applies and updates, and what is compared between edgek's answers and Kubernetes'.

`python -m tests.support.server.apply_sequences` records the answers of a real kube-apiserver,
together with the lists and mappings that its OpenAPI document marks (see
`tests.support.server.kubernetes`).
"""

from __future__ import annotations

import json

from tests.support.paths import FIXTURES

RECORDING = FIXTURES / "apply" / "kubernetes.json"
TYPES = {"apply": "apply-patch+yaml", "patch": "strategic-merge-patch+json"}
TYPES |= {"merge": "merge-patch+json", "json": "json-patch+json"}
HEADS = {
    "configmaps": ("/api/v1", {"apiVersion": "v1", "kind": "ConfigMap"}),
    "services": ("/api/v1", {"apiVersion": "v1", "kind": "Service"}),
    "deployments": ("/apis/apps/v1", {"apiVersion": "apps/v1", "kind": "Deployment"}),
}
SCALE = {"apiVersion": "autoscaling/v1", "kind": "Scale"}


def pod(**spec):
    return {"spec": {"template": {"spec": spec}}}


def container(**fields):
    return pod(containers=[{"name": "c", **fields}])


def web(replicas=None, spec=(), **fields):
    doc = container(**{"image": "web:1", **fields})
    doc["spec"]["template"]["spec"] |= dict(spec)
    doc["spec"]["template"]["metadata"] = {"labels": {"app": "web"}}
    doc["spec"]["selector"] = {"matchLabels": {"app": "web"}}
    doc["spec"] |= {"replicas": replicas} if replicas else {}
    return doc


def env(*names, value="1"):
    return [{"name": name, "value": value} for name in names]


def data(**values):
    return {"data": values}


def meta(**fields):
    return {"metadata": fields}


def ports(*entries, **spec):
    return {"spec": {"ports": list(entries), **spec}}


UDP, TCP = {"name": "udp", "port": 53, "protocol": "UDP"}, {"name": "tcp", "port": 53}
ORDER = [{"name": name} for name in "ABC"]
PROBE = {"httpGet": {"port": 80}}
OWNER = {"apiVersion": "v1", "kind": "ConfigMap", "name": "o", "uid": "1"}

# Each step is "VERB MANAGER [force] [dry] [scale]" and a body.
SEQUENCES = {
    "configmaps/two-managers": [
        ("apply a", data(x="1", y="1")),
        ("apply b", data(z="1")),
        ("apply a", data(x="1", y="1")),
        ("apply b", data(x="2", z="1")),
        ("apply b", data(x="2", y="2")),
        ("apply c", data(x="3", z="3")),
        ("apply b force dry", data(x="2")),
        ("apply b force", data(x="2", z="1")),
        ("apply a", {}),
        ("apply b", {}),
    ],
    "configmaps/shared": [
        ("apply a dry", data(x="1")),
        ("apply a", data(x="1")),
        ("apply b", data(x="1")),
        ("apply c", data(x="2")),
        ("apply a", data(x="2")),
        ("apply a", data(y="1")),
        ("apply b", data(x="2")),
        ("apply b", {}),
    ],
    "configmaps/updates": [
        ("apply a", data(x="1", y="1")),
        ("merge u", data(x="2", w="1")),
        ("apply a", data(x="1", y="1")),
        ("apply u", data(x="3")),
        ("merge v", data(y=None) | meta(labels={"l": "1"})),
        ("apply a", data(y="1")),
        ("merge u", data(x="2")),
        ("apply a force", data(x="1", w="2")),
        ("json v", [{"op": "remove", "path": "/metadata/managedFields/0"}]),
        ("apply b", data(x="5")),
        ("merge v", meta(managedFields=[{}])),
        ("merge v", data(x="6")),
        ("apply b", data(x="7")),
        ("apply b", data(x="6", z="1")),
        ("merge v", meta(managedFields=[])),
    ],
    "configmaps/metadata": [
        ("apply a", meta(labels={"a": "1"}, annotations={"a": "1"}, finalizers=["x.io/a"])),
        ("apply b", meta(labels={"b": "1"}, finalizers=["x.io/a", "x.io/b"])),
        ("apply a", meta(ownerReferences=[OWNER])),
        ("apply b", meta(ownerReferences=[OWNER | {"name": "p"}])),
        ("apply b", meta(labels={"b": "2"})),
        ("apply a", data(x="1")),
    ],
    "services/ports": [
        ("apply a", ports(UDP, selector={"app": "a"})),
        ("apply b", ports(TCP)),
        ("apply b", ports(TCP, selector={"app": "a", "tier": "b"})),
        ("apply b", ports(TCP, UDP | {"targetPort": 5353})),
        ("apply a", ports(UDP | {"targetPort": 53}, selector={"app": "a"})),
        ("apply b", ports(TCP)),
        ("apply a", ports({"name": "web", "port": 80})),
    ],
    "deployments/variables": [
        ("apply a", web(env=env("A", "B"))),
        ("patch set", container(env=env("C"), **{"$setElementOrder/env": ORDER})),
        ("apply a", web(env=env("A", "B"))),
        ("apply a", web(env=env("B", "D", "A"))),
        ("apply a", web(env=env("A", "D", "B"))),
        ("apply b", container(env=env("E"))),
        ("apply b", container(env=env("A", value="2"), image="web:2")),
        ("patch set", container(image="web:3")),
        ("apply a", web(env=env("A"))),
        ("apply a force", web(env=env("A"))),
        ("apply b", {}),
    ],
    "deployments/removal": [
        ("apply a", web(livenessProbe=PROBE, args=["x"], resources={"limits": {"cpu": "1"}})),
        ("apply b", container(args=["y"])),
        ("apply b", pod(containers=[{"name": "side", "image": "side:1"}])),
        ("patch c", pod(containers=[{"name": "side", "env": env("A")}])),
        ("apply a", web(resources={})),
        ("apply b", {}),
        ("apply a", web(spec={"volumes": [{"name": "v", "emptyDir": {}}]})),
        ("apply a", web(spec={"volumes": [{"name": "v", "configMap": {"name": "m"}}]})),
        ("apply a", web(spec={"nodeSelector": {"a": "1"}, "tolerations": [{"key": "a"}]})),
        ("apply b", pod(nodeSelector={"b": "1"}, tolerations=[{"key": "b"}])),
        ("apply b", pod(hostNetwork=False)),
        ("apply c", container(ports=[{"containerPort": 80}])),
    ],
    "deployments/scale": [
        ("apply a", web(replicas=2)),
        ("merge s scale", {"spec": {"replicas": 3}}),
        ("apply a", web(replicas=2)),
        ("apply a", web()),
        ("apply t scale", {"spec": {"replicas": 4}}),
        ("apply t scale force", {"spec": {"replicas": 4}}),
        ("apply a", web(replicas=2)),
        ("apply a force", web(replicas=2)),
    ],
}


def requests_of(name):
    """Yield the path to read, and the path, content type and body of each PATCH."""
    plural, _, own = name.partition("/")
    prefix, head = HEADS[plural]
    path = f"{prefix}/namespaces/default/{plural}/{own}"
    for step, body in SEQUENCES[name]:
        verb, manager, *flags = step.split()
        target = path + "/scale" * ("scale" in flags) + f"?fieldManager={manager}"
        target += "&force=true" * ("force" in flags) + "&dryRun=All" * ("dry" in flags)
        if verb == "apply":
            metadata = {"name": own, **body.get("metadata", {})}
            body = (SCALE if "scale" in flags else head) | body | {"metadata": metadata}
        yield path, target, f"application/{TYPES[verb]}", json.dumps(body).encode()


def summary(step, status, answer, before, after):
    """What must be equal. `before` and `after` are the object as it was read around the step."""
    versions = [doc["metadata"].get("resourceVersion") for doc in (before, after)]
    found = {"step": step, "status": status, "wrote": versions[0] != versions[1]}
    if status >= 400:
        causes = sorted(answer["details"]["causes"], key=json.dumps)  # Kubernetes' order varies.
        return found | {"message": answer["message"], "causes": causes}
    doc = answer if "dry" in step else after
    entries = doc["metadata"].get("managedFields", ())
    found["managers"] = {
        f"{e['manager']} {e['operation']} {e.get('subresource', '')}".strip(): e["fieldsV1"]
        for e in entries
    }
    for key in ("labels", "finalizers", "ownerReferences"):
        found[key] = doc["metadata"].get(key)
    return found | {"data": doc.get("data"), "spec": _without_defaults(doc.get("spec"))}


def _without_defaults(value):
    """The fields that the sequences set. Defaults are compared elsewhere."""
    if isinstance(value, list):
        return [_without_defaults(entry) for entry in value]
    if not isinstance(value, dict):
        return value
    found = {k: _without_defaults(v) for k, v in value.items() if f'"{k}"' in _MENTIONED}
    return {k: v for k, v in found.items() if v != {} or k == "emptyDir"}


_MENTIONED = json.dumps(SEQUENCES)


def _marks(plane):
    """For each field that is not a plain mapping or an atomic list, its keys or "atomic"."""
    marks = {}
    for path in plane.call("GET", "/openapi/v3")["paths"]:
        if not path.endswith(("/v1", "/v2")):
            continue
        schemas = plane.call("GET", f"/openapi/v3/{path}")["components"]["schemas"]
        for name, schema in schemas.items():
            for wire, field in schema.get("properties", {}).items():
                inner = field.get("items", field)
                inner = schemas.get(
                    inner.get("allOf", [inner])[0].get("$ref", "").split("/")[-1], {}
                )
                atomic = field.get("x-kubernetes-map-type", inner.get("x-kubernetes-map-type"))
                keys = field.get("x-kubernetes-list-map-keys", [])
                listed = field.get("x-kubernetes-list-type", "atomic") != "atomic"
                mark = [*sorted(keys)] if listed else None
                if "items" not in field and atomic == "atomic":
                    mark = "atomic"
                if mark is not None:
                    marks[f"{name.rpartition('.')[2]}.{wire}"] = mark
    return dict(sorted(marks.items()))


def record():
    from tests.support.server.kubernetes import control_plane

    with control_plane(controllers=False) as plane:
        lines = [f'"version": "{plane.version()}"', f'"marks": {json.dumps(_marks(plane))}']
        for name, steps in SEQUENCES.items():
            rows = []
            for (step, _), (path, target, media, body) in zip(
                steps, requests_of(name), strict=True
            ):
                before = plane.request("GET", path).json()
                answer = plane.request("PATCH", target, data=body, headers={"content-type": media})
                after = plane.request("GET", path).json()
                rows.append(
                    json.dumps(summary(step, answer.status_code, answer.json(), before, after))
                )
            lines.append(f'"{name}": [\n' + ",\n".join(rows) + "\n]")
    RECORDING.write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    record()
