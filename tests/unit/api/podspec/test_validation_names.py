"""Admission: what a pod is called and whom it asks."""

import pytest

from edgek.api.decoding.decode import admit
from tests.support.objects.apikit import container, one_refusal, pod


@pytest.mark.parametrize(
    ("spec", "path", "part"),
    [
        ({"dnsPolicy": "First"}, "dnsPolicy", "one of ClusterFirst"),
        ({"dnsPolicy": "None"}, "dnsConfig.nameservers", "at least one nameserver"),
        ({"dnsPolicy": "None", "dnsConfig": {}}, "dnsConfig.nameservers", "at least one"),
        ({"dnsConfig": {"nameservers": ["dns.lan"]}}, "dnsConfig.nameservers[0]", "an IP address"),
        ({"dnsConfig": {"nameservers": ["::1"] * 4}}, "dnsConfig.nameservers", "at most 3"),
        ({"dnsConfig": {"searches": ["a b"]}}, "dnsConfig.searches[0]", "a domain name"),
        ({"dnsConfig": {"searches": ["a"] * 33}}, "dnsConfig.searches", "at most 32 domains"),
        ({"dnsConfig": {"searches": ["a" * 250] * 9}}, "dnsConfig.searches", "2048 characters"),
        ({"dnsConfig": {"options": [{"name": ""}]}}, "dnsConfig.options[0].name", "required"),
        ({"dnsConfig": {"options": [{"name": "a\nb"}]}}, "dnsConfig.options[0]", "without spaces"),
        ({"hostAliases": [{"ip": "host"}]}, "hostAliases[0].ip", "an IP address"),
        ({"hostAliases": [{"ip": "::1", "hostnames": ["A"]}]}, "hostAliases[0].hostnames[0]",
         "lower-case"),
        ({"dnsConfig": {"nameservers": ["fe80::1%x\nsearch injected"]}},
         "dnsConfig.nameservers[0]", "after the %"),
        ({"hostAliases": [{"ip": "fe80::1%x bank.example"}]}, "hostAliases[0].ip", "after the %"),
        ({"dnsConfig": {"searches": ["a\n"]}}, "dnsConfig.searches[0]", "a domain name"),
        ({"dnsConfig": {"options": [{"name": "a", "value": "\x1b"}]}}, "dnsConfig.options[0]",
         "control characters"),
        ({"hostAliases": [{"ip": "::1", "hostnames": ["a\n"]}]}, "hostAliases[0].hostnames[0]",
         "lower-case"),
        ({"hostname": "a\n"}, "hostname", "lower-case"),
        ({"hostname": "a.b"}, "hostname", "lower-case"),
        ({"subdomain": "a.b"}, "subdomain", "lower-case"),
    ],
)  # fmt: skip
def test_refusals(spec, path, part):
    one_refusal(pod(**spec), f"spec.{path}", part)


def test_what_is_fine():
    config = {"nameservers": ["192.0.2.1", "fe80::1%eth0"], "searches": ["_tcp.example.", "."]}
    assert admit(pod(dnsPolicy="None", dnsConfig=config), create=True)
    for policy in ("ClusterFirst", "ClusterFirstWithHostNet", "Default"):
        assert admit(pod(dnsPolicy=policy, dnsConfig={}, hostAliases=[]), create=True)


@pytest.mark.parametrize(
    ("said", "path", "part"),
    [
        ({"hostPort": 65536}, "hostPort", "1 to 65535"),
        ({"hostPort": 80, "hostIP": "::"}, "hostIP", "for IPv6 only"),
        ({"hostPort": 80, "hostIP": "eth0"}, "hostIP", "an IP address"),
    ],
)
def test_ports_of_the_host(said, path, part):
    doc = pod(container(ports=[{"containerPort": 80, **said}]))
    one_refusal(doc, f"spec.containers[0].ports[0].{path}", part)


def test_a_port_of_the_host_is_taken_once():
    both = [container(name=n, ports=[{"containerPort": 80, "hostPort": 80}]) for n in "ab"]
    one_refusal(pod(*both), "spec.containers[1].ports[0].hostPort", "used twice")


def test_in_the_hosts_network_ports_are_the_hosts():
    said = pod(container(ports=[{"containerPort": 8080}]), hostNetwork=True)
    (port,) = admit(said, create=True)["spec"]["containers"][0]["ports"]
    assert port["hostPort"] == 8080
    other = pod(container(ports=[{"containerPort": 8080, "hostPort": 80}]), hostNetwork=True)
    one_refusal(other, "spec.containers[0].ports[0].hostPort", "must be the containerPort")
