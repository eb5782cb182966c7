"""Refuses to replace a running service by one whose new port is taken on its host."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api.document import Doc
from edgek.api.kinds.hostports import ANY, AS_DOCKER, HostPort
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.manifests import origin, survey
from edgek.projects.compose.needs import pod_of
from edgek.projects.membership import service_of


def require_free(client: Client, project: str, previews: Sequence[Doc]) -> None:
    """Raise Failure if the apply would stop a service that could then not get one of its ports."""
    edited = (it for it in previews if it["kind"] == "Deployment" and it["before"])
    added = [(it["after"], port) for it in edited for port in _added(it["before"], it["after"])]
    if not added:
        return
    every = survey.readable(client, "Pod", "")
    pods = [pod for pod in every if pod.get("status", {}).get("phase") == "Running"]
    pods = [pod for pod in pods if "deletionTimestamp" not in pod["metadata"]]
    own = [pod for pod in pods if pod["metadata"]["namespace"] == project]
    held = {(port.port, port.protocol) for pod in own for port in _ports(pod)}
    for workload, port in added:
        if (port.port, port.protocol) in held:  # The project's services may exchange their ports.
            continue
        service = service_of(workload)
        for node in {pod["spec"]["nodeName"] for pod in own if service_of(pod) == service}:
            for holder in _holders(client, workload, port, node, pods):
                message = f"nothing was changed: the port {port} of {service} is in use by {holder}"
                raise Failure(message, "free that port, or publish another")


def _holders(
    client: Client, workload: Doc, port: HostPort, node: str, pods: Sequence[Doc]
) -> Iterator[str]:
    """Name what has the port on a node. Programs are seen only on the command's own host."""
    from edgek.network.ports import listeners

    for pod in pods:
        if pod["spec"].get("nodeName") == node and any(map(port.clashes, _ports(pod))):
            name = service_of(pod) or pod["metadata"]["name"]
            yield f"{name} of the project {pod['metadata']['namespace']}"
    waits = AS_DOCKER in (workload["spec"]["template"]["metadata"].get("annotations") or {})
    # A pod in the host's network declares no ports, so its own listener would pass for another's.
    own = (pod for pod in pods if pod["metadata"]["namespace"] == workload["metadata"]["namespace"])
    shares_network = any(pod["spec"].get("hostNetwork") for pod in own)
    is_known = node == origin.local_node(client) and not shares_network
    for it in listeners.sockets() if waits and is_known else ():
        if port.clashes(
            HostPort(it.port, it.protocol, ANY if it.address == "::" else it.address, 0)
        ):
            yield f"a program on {node}, which `sudo ss -lntup` names"


def _added(before: Doc, after: Doc) -> list[HostPort]:
    return sorted(_ports(after) - _ports(before)) if after["spec"].get("replicas") != 0 else []


def _ports(doc: Doc) -> set[HostPort]:
    ports = (port for container in pod_of(doc)["containers"] for port in container.get("ports", ()))
    return {
        HostPort(it["hostPort"], it.get("protocol", "TCP"), it.get("hostIP") or ANY, 0)
        for it in ports
        if it.get("hostPort")
    }
