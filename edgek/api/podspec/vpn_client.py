"""Recognises a pod whose Compose services share the network of a VPN client. Pure.

Any service that may change the network that it shares counts as such a client.
"""

from __future__ import annotations

from edgek.api.container import Container
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE, OWN_DNS
from edgek.api.podspec.validation_security import capability


def client_of(pod: Pod) -> str:
    """Return the name of the pod's VPN client, or "" if no container is behind one."""
    if len(pod.spec.containers) < 2 or pod.spec.host_network:
        return ""
    first = pod.spec.containers[0]
    is_owner = pod.metadata.labels.get(COMPOSE_SERVICE) == first.name
    return first.name if is_owner and may_change_network(first) else ""


def may_change_network(container: Container) -> bool:
    context = container.security_context
    if context is None:
        return False
    added = set(map(capability, context.capabilities.add)) if context.capabilities else set()
    return bool(context.privileged or added & {"NET_ADMIN", "ALL"})


def has_own_name_servers(pod: Pod) -> bool:
    """Return whether a Compose service or its VPN client has `dns:`. The cluster's resolver then
    fails the pod's questions for names outside the cluster, so that its programs ask those servers.
    It does so even before there is a tunnel."""
    if not (pod.spec.dns_config and pod.spec.dns_config.nameservers):
        return False
    return OWN_DNS in pod.metadata.annotations or bool(client_of(pod))
