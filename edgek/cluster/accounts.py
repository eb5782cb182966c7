"""Decides which pods get a ServiceAccount token, and where they reach the API. Pure.

The `kubernetes` Service is not stored. It has the cluster's DNS address, which no other Service can
have been given, and each node forwards its port to the node's own API.
"""

from __future__ import annotations

from edgek.api.core import Service, ServicePort, ServiceSpec
from edgek.api.kinds.serviceaccount import ServiceAccount
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot

API_SERVICE_PORT = 443


def account_of(pod: Pod, snapshot: Snapshot) -> ServiceAccount | None:
    """Return the pod's ServiceAccount if it is stored. `default` usually is not."""
    return snapshot.get(ServiceAccount, pod.metadata.namespace or "", pod.spec.account_name)


def automounts(pod: Pod, account: ServiceAccount | None) -> bool:
    """Whether the pod gets a token at the usual path. Its own choice overrides the account's."""
    choice = pod.spec.automount_service_account_token
    if choice is None and account is not None:
        choice = account.automount_service_account_token
    return bool(pod.spec.service_account_name) if choice is None else choice


def has_token(pod: Pod, account: ServiceAccount | None) -> bool:
    return automounts(pod, account) or bool(pod.spec.projected_tokens)


def pull_secret_names(pod: Pod, snapshot: Snapshot) -> list[str]:
    """Return the pod's pull secrets or, if it has none, those of its ServiceAccount."""
    account = account_of(pod, snapshot)
    refs = pod.spec.image_pull_secrets or (account.image_pull_secrets if account else ())
    return [ref.name for ref in refs]


def api_needed(snapshot: Snapshot, node: str) -> bool:
    """Whether this node must serve the API over TLS for clients that have a token.

    The answer can change only when a ServiceAccount or a Pod changes."""
    return bool(snapshot.list(ServiceAccount)) or any(
        has_token(pod, None) for pod in snapshot.indexed(Pod, "nodeUnlessEnded", node)
    )


def api_service(address: str, target_port: int | None = None) -> Service:
    labels = {"component": "apiserver", "provider": "kubernetes"}
    port = ServicePort(name="https", protocol="TCP", port=API_SERVICE_PORT, target_port=target_port)
    return Service(
        metadata=ObjectMeta(name="kubernetes", namespace="default", labels=labels),
        spec=ServiceSpec(
            type="ClusterIP", cluster_ip=address, cluster_ips=(address,), ports=(port,)
        ),
    )
