"""Objects that make a zone, and a way to ask it without a socket."""

from __future__ import annotations

import random

import dns.edns
import dns.flags
import dns.message
import dns.opcode
import dns.rcode
import dns.rdataclass
import dns.reversename
import dns.rrset

from edgek.api.apps import Endpoint, EndpointConditions, EndpointPort, EndpointSlice
from edgek.api.core import Namespace, Service, ServicePort, ServiceSpec
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL
from edgek.api.meta import ObjectMeta
from edgek.api.pod import Pod, PodSpec, PodStatus
from edgek.cluster.cache.index import Index
from edgek.network.dns.answers import Answers
from edgek.network.dns.zone import Zone

DOMAIN = "cluster.local"


def meta(name: str, **labels: str) -> ObjectMeta:
    return ObjectMeta(name=name, namespace="default", labels=labels)


def service(name: str, ip: str | None, *ports: ServicePort, **more) -> Service:
    return Service(metadata=meta(name), spec=ServiceSpec(cluster_ip=ip, ports=ports, **more))


def slice_of(name: str, *endpoints: Endpoint, ports: tuple = (), suffix: str = "1"):
    labels = {SERVICE_NAME_LABEL: name}
    return EndpointSlice(
        metadata=ObjectMeta(name=f"{name}-{suffix}", namespace="default", labels=labels),
        endpoints=endpoints,
        ports=ports,
    )


def endpoint(address: str, ready: bool | None = True, hostname: str | None = None) -> Endpoint:
    return Endpoint(
        addresses=(address,), conditions=EndpointConditions(ready=ready), hostname=hostname
    )


def pod(name: str, ip: str, phase: str = "Running", **spec) -> Pod:
    return Pod(metadata=meta(name), spec=PodSpec(**spec), status=PodStatus(pod_ip=ip, phase=phase))


def world() -> Index:
    index = Index()
    for obj in (
        Namespace(metadata=ObjectMeta(name="default")),
        service(
            "web",
            "10.43.0.7",
            ServicePort(port=80, name="http"),
            ServicePort(port=53, name="dns", protocol="UDP"),
        ),
        service("pending", None, ServicePort(port=80)),
        service("db", "None", ServicePort(port=5432, name="pg")),
        slice_of(
            "db",
            endpoint("10.42.0.5", hostname="db-0"),
            endpoint("10.42.0.6"),
            endpoint("10.42.0.7", ready=False),
            ports=(EndpointPort(name="pg", port=5432, protocol="TCP"),),
        ),
        service("empty", "None"),
        service("early", "None", publish_not_ready_addresses=True),
        slice_of("early", endpoint("10.42.0.8", ready=False)),
        pod("db-0", "10.42.0.5", hostname="db-0", subdomain="db"),
        pod("lone", "10.42.0.9"),
        pod("done", "10.42.0.10", phase="Succeeded"),
    ):
        index.put(obj)
    return index


def server(index: Index | None = None, domain: str = DOMAIN) -> Answers:
    blocks = ("10.42.0.0/16", "10.43.0.0/16")
    made = Zone(index or world(), domain, blocks=blocks, dns_ip="10.43.0.10")
    return Answers(made, random.Random(1))


def ask(answerer: Answers, name: str, rtype: str = "A", *, udp: bool = True, **query):
    made = dns.message.make_query(name, rtype, **query)
    reply = answerer.respond(made.to_wire(), udp=udp)
    assert isinstance(reply, bytes), reply
    read = dns.message.from_wire(reply)
    assert read.id == made.id
    assert made.is_response(read), read
    return read
