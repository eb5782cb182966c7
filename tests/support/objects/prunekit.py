"""Objects that the rule of pruning keeps, and those that use them."""

import json

from edgek.api.stored import update_record

SHOP = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}


def secret(name, namespace="default", **meta):
    meta = {"name": name, "namespace": namespace, **meta}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": meta}


MARKED = (
    secret("flux", labels={"kustomize.toolkit.fluxcd.io/prune": "disabled"}),
    secret("argo", annotations={"argocd.argoproj.io/sync-options": "Validate=false, Prune=false"}),
    secret("helm", annotations={"helm.sh/resource-policy": "keep"}),
)


def template(config):
    container = {"name": "c", "image": "web:1", "envFrom": [{"configMapRef": {"name": config}}]}
    return {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [container]}}


def pod(name, config, namespace="default"):
    meta = {"name": name, "namespace": namespace}
    return {"apiVersion": "v1", "kind": "Pod", **template(config), "metadata": meta}


def deployment(name, config):
    spec = {"selector": {"matchLabels": {"app": "web"}}, "template": template(config)}
    meta = {"name": name, "namespace": "default"}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": meta, "spec": spec}


def gateway(certificate, namespace="default"):
    """A Gateway that names a Secret of the namespace default."""
    tls = {"certificateRefs": [{"name": certificate, "namespace": "default"}]}
    listener = {"name": "https", "port": 443, "protocol": "HTTPS", "tls": tls}
    return {
        "apiVersion": "gateway.networking.k8s.io/v1",
        "kind": "Gateway",
        "metadata": {"name": "door", "namespace": namespace},
        "spec": {"gatewayClassName": "edgek", "listeners": [listener]},
    }


def record(number, state, config, node="a"):
    """The annotation of an update whose last good template uses that ConfigMap."""
    stated = {"number": number, "state": state, "since": 0, "undone": [], "good": template(config)}
    return {update_record.PREFIX + node: update_record._read(json.dumps(stated)).text()}


def text(*docs):
    return "".join(f"---\n{json.dumps(doc)}\n" for doc in docs) + "---\n"
