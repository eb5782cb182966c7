"""Requests under ResourceQuotas and LimitRanges, each with the answer that Kubernetes gives."""

PLURALS = {"ResourceQuota": "resourcequotas", "LimitRange": "limitranges", "Pod": "pods",
           "Service": "services", "PersistentVolumeClaim": "persistentvolumeclaims",
           "ConfigMap": "configmaps"}  # fmt: skip


def path(doc, namespace="default"):
    return f"/api/v1/namespaces/{namespace}/{PLURALS[doc['kind']]}"


def obj(kind, name, **top):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **top}


def quota(hard, **spec):
    return obj("ResourceQuota", "q", spec={"hard": hard, **spec})


def limits(type_="Container", **item):
    return obj("LimitRange", "l", spec={"limits": [{"type": type_, **item}]})


def container(name="c", **resources):
    return {"name": name, "image": "img:1", "resources": resources}


def pod(name, spec=None, **resources):
    return obj("Pod", name, spec={"containers": [container(**resources)], **(spec or {})})


def claim(name, size, **spec):
    asked = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}
    return obj("PersistentVolumeClaim", name, spec=asked | spec)


def service(name, *ports):
    listed = [{"name": f"p{port}", "port": port} for port in ports]
    return obj("Service", name, spec={"type": "NodePort", "ports": listed})


def _over(name, requested, used, limited):
    figures = f"requested: {name}={requested}, used: {name}={used}, limited: {name}={limited}"
    return f"exceeded quota: q, {figures}"


FAST = "fast.storageclass.storage.k8s.io/requests.storage"
_CLASSED = {"scopeName": "PriorityClass", "operator": "DoesNotExist"}
# All objects of a case are admitted except the last, which is refused for the given reason.
CASES = {
    "pods": ([quota({"pods": "1"}), pod("a"), pod("b")], _over("pods", 1, 1, 1)),
    "cpu": (
        [quota({"cpu": "1.5"}), pod("a", requests={"cpu": "0.9"}), pod("b", limits={"cpu": "1"})],
        _over("cpu", 1, "900m", "1500m"),
    ),
    "init": (
        [quota({"limits.memory": "1Gi"}), pod("a", limits={"memory": "0.5Gi"}),
         pod("b", {"initContainers": [container("i", limits={"memory": "600Mi"})]},
             limits={"memory": "100Mi"})],
        _over("limits.memory", "600Mi", "512Mi", "1Gi"),
    ),
    "unstated": (
        [quota({"limits.cpu": "1", "requests.memory": "1G"}), pod("a")],
        "failed quota: q: must specify limits.cpu for: c; requests.memory for: c",
    ),
    "best-effort": (
        [quota({"pods": "0"}, scopes=["BestEffort"]), pod("a", requests={"cpu": "1"}), pod("b")],
        _over("pods", 1, 0, 0),
    ),
    "terminating": (
        [quota({"pods": "0"}, scopes=["Terminating"]), pod("a"),
         pod("b", {"activeDeadlineSeconds": 9})],
        _over("pods", 1, 0, 0),
    ),
    "priority": (
        [quota({"pods": "0"}, scopeSelector={"matchExpressions": [_CLASSED]}),
         pod("a", {"priorityClassName": "system-node-critical"}), pod("b")],
        _over("pods", 1, 0, 0),
    ),
    "class": (
        [quota({FAST: "3Gi"}), claim("a", "9Gi", storageClassName="slow"),
         claim("b", "2Gi", storageClassName="fast"), claim("c", "2Gi", storageClassName="fast")],
        _over(FAST, "2Gi", "2Gi", "3Gi"),
    ),
    "node-ports": (
        [quota({"services.nodeports": "2"}), service("a", 1), service("b", 1, 2)],
        _over("services.nodeports", 2, 1, 2),
    ),
    "count": (
        [quota({"count/services": "1"}), service("a", 1), service("b", 1)],
        _over("count/services", 1, 1, 1),
    ),
    "defaults": (
        [limits(default={"cpu": "400m"}), quota({"requests.cpu": "500m"}), pod("a"), pod("b")],
        _over("requests.cpu", "400m", "400m", "500m"),
    ),
    "bounds": (
        [limits(min={"cpu": "0.1"}, max={"memory": "1Gi"}), pod("a"),
         pod("b", requests={"cpu": "50m"}, limits={"memory": "2Gi"})],
        "[minimum cpu usage per Container is 100m, but request is 50m, "
        "maximum memory usage per Container is 1Gi, but limit is 2Gi]",
    ),
    "pod-max": (
        [limits("Pod", max={"cpu": "1"}), pod("a", limits={"cpu": "1"}), pod("b")],
        "maximum cpu usage per Pod is 1.  No limit is specified",
    ),
    "ratio": (
        [limits(maxLimitRequestRatio={"cpu": "2"}), pod("a", limits={"cpu": "1"}),
         pod("b", requests={"cpu": "400m"}, limits={"cpu": "1"})],
        "cpu max limit to request ratio per Container is 2, but provided ratio is 2.500000",
    ),
    "claim-max": (
        [limits("PersistentVolumeClaim", max={"storage": "1Gi"}), claim("a", "1Gi"),
         claim("b", "2Gi")],
        "maximum storage usage per PersistentVolumeClaim is 1Gi, but request is 2Gi",
    ),
}  # fmt: skip
INVALID = [
    quota({"cpus": "1"}), quota({"pods": "-1"}), quota({"pods": "1.5"}),
    quota({"cpu": "1"}, scopes=["BestEffort"]), quota({"pods": "1"}, scopes=["Some"]),
    quota({"pods": "1"}, scopes=["Terminating", "NotTerminating"]),
    limits(min={"cpu": "2"}, max={"cpu": "1"}), limits("Pod", default={"cpu": "1"}),
    limits("PersistentVolumeClaim"), limits(maxLimitRequestRatio={"cpu": "0.5"}), limits("Node"),
]  # fmt: skip


def message(case):
    documents, reason = CASES[case]
    last = documents[-1]
    return f'{PLURALS[last["kind"]]} "{last["metadata"]["name"]}" is forbidden: {reason}'
