"""Whatever names a ConfigMap or a Secret keeps it from being pruned.

The cases come from the fields of every kind, so a new kind or field is tested without being listed.
"""

import re
from typing import get_args, get_origin

import attrs
import pytest

from edgek.api.kinds.certificate import IMPLIED
from edgek.api.kinds.gitsource import SECRETS_NAMESPACE
from edgek.api.kinds.ingress_annotations import NGINX
from edgek.api.kinds.issuer import CLUSTER_NAMESPACE
from edgek.api.machinery import fields
from edgek.api.registry import KINDS
from edgek.api.relations import pruning
from edgek.api.stored.restarts import RELOADER

# A field that looks like a reference must keep its object, unless it is listed here.
KEEP_NOTHING = {
    "ControllerRevision",  # It is history.
    "RestorePoint",  # This and the next have their own copies of the values.
    "ProjectHistory",
    "ReferenceGrant",  # It permits a use.
    "Event",
    # These name other kinds, or no object.
    "backendRefs",
    "claimRef",
    "extensionRef",
    "fieldRef",
    "issuerRef",
    "middlewares",
    "parentRefs",
    "resourceFieldRef",
    "roleRef",
    "scaleTargetRef",
    "secretTemplate",
    "targetRef",
    "targetRefs",
}
LOOKS_LIKE_A_REFERENCE = re.compile(r"[sS]ecret|[cC]onfigMap|Refs?\b|Reference")


def references(cls, above=()):
    """Yield the path of each reference, the kind that it names, and fields that set it to "x"."""
    for field in fields.table(cls):
        is_list = get_origin(field.type) is tuple
        inner = get_args(field.type)[0] if is_list else field.type
        if field.wire in ("metadata", "status", *KEEP_NOTHING) or inner in above:
            continue
        if LOOKS_LIKE_A_REFERENCE.search(f"{field.wire} {getattr(inner, '__name__', '')}"):
            found = examples(field.wire, inner)
        else:
            found = references(inner, (*above, cls)) if attrs.has(inner) else ()
        for path, kind, value in found:
            yield f".{field.wire}{path}", kind, {field.wire: [value] if is_list else value}


def examples(name, cls):
    kind = "ConfigMap" if "configmap" in f"{name} {cls.__name__}".lower() else "Secret"
    if cls is str:
        yield "", kind, "x"
        return
    known = fields.by_wire(cls)
    value = {key: "x" for key in ("name", "secretName", "key") if key in known}
    if "kind" in known and "secret" not in f"{name} {cls.__name__}".lower():
        for either in ("ConfigMap", "Secret"):
            yield f"={either}", either, value | {"kind": either}
    else:
        yield "", kind, value


def document(kind, namespace="shop", annotations=None, **more):
    meta = {"name": "user", "namespace": namespace, "uid": kind, "annotations": annotations}
    return {"kind": kind, "metadata": meta, **more}


def is_kept(kind, namespace, name, user, going=()):
    def docs(kind, namespace):
        is_listed = kind == user["kind"] and namespace in ("", user["metadata"]["namespace"])
        return [user] if is_listed else []

    doc = {"kind": kind, "metadata": {"name": name, "namespace": namespace}}
    return pruning.why_kept(doc, pruning.PruningView(docs, going=going)) is not None


CASES = {
    kind.name: [*references(kind.cls)] for kind in KINDS.kinds if kind.name not in KEEP_NOTHING
}


@pytest.mark.parametrize("kind", [kind for kind, cases in CASES.items() if cases])
def test_every_field_that_names_configuration_keeps_it(kind):
    own = "shop" if KINDS.get(kind).namespaced else ""
    namespace = own or (CLUSTER_NAMESPACE if kind == "ClusterIssuer" else SECRETS_NAMESPACE)
    for path, named, stated in CASES[kind]:
        user = document(kind, own, **stated)
        if kind == "GatewayClass":
            user["spec"]["parametersRef"]["namespace"] = namespace
        assert is_kept(named, namespace, "x", user), f"add {kind}{path} to config_references.py"
        assert not is_kept("Secret" if named == "ConfigMap" else "ConfigMap", namespace, "x", user)
        assert not is_kept(named, namespace, "y", user)
        assert not is_kept(named, "other", "x", user)
        assert not is_kept(named, namespace, "x", user, going=[kind])


def test_the_cases_reach_deep_fields():
    paths = {kind + path for kind, cases in CASES.items() for path, _, _ in cases}
    assert "Autoscaler.spec.sensors.queueDepth.nats.token" in paths
    assert "CronJob.spec.jobTemplate.spec.template.spec.volumes.projected.sources.secret" in paths


ELSEWHERE = {"listeners": [{"tls": {"certificateRefs": [{"name": "x", "namespace": "shop"}]}}]}


@pytest.mark.parametrize(
    ("name", "user"),
    [
        ("x", document("Ingress", annotations={f"{NGINX}auth-secret": "x"})),
        ("x", document("Ingress", annotations={f"{NGINX}auth-secret": "shop/x"})),
        ("x", document("Deployment", annotations={f"secret.{RELOADER}reload": "a, x"}, spec={})),
        ("x", document("Gateway", "edge", spec=ELSEWHERE)),
        (f"user{IMPLIED}", document("Ingress", spec={"tls": [{"hosts": ["a.test"]}]})),
        (f"user{IMPLIED}", document("IngressRoute", spec={"tls": {}})),
    ],
)
def test_annotations_implied_names_and_other_namespaces_count(name, user):
    assert is_kept("Secret", "shop", name, user)
    assert not is_kept("Secret", "edge", name, user)
