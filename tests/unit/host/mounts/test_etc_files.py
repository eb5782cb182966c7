"""volumes.etc_files: resolv.conf as the C library reads it, hosts."""

import pytest

from edgek.errors import ConfigError
from edgek.host.mounts.etc_files import (
    SEARCH_BYTES_MAX,
    SEARCH_DOMAINS_MAX,
    Resolv,
    cluster_first,
    kernel_name,
    node_default,
    parse_resolv,
    render_hosts,
    render_resolv,
    resolver,
)
from tests.support.pods.podman_rig import make_pod


def test_parse_reads_what_the_resolver_reads():
    text = """
# a comment
nameserver 192.0.2.53
nameserver fe80::1%eth0 ; trailing
domain old.example
search lan example.net .
options edns0 trust-ad
options timeout:2
sortlist 1.2.3.4
nameserver
"""
    assert parse_resolv(text) == Resolv(
        ("192.0.2.53", "fe80::1%eth0"), ("lan", "example.net"), ("edns0", "trust-ad", "timeout:2")
    )


def test_cluster_first_searches_the_namespace_first_and_the_nodes_domains_last():
    got = cluster_first("shop", "cluster.local.", "10.43.0.10", Resolv(("1.1.1.1",), ("lan",)))
    assert render_resolv(got) == (
        "nameserver 10.43.0.10\n"
        "search shop.svc.cluster.local svc.cluster.local cluster.local lan\n"
        "options ndots:5\n"
    )


def test_default_is_the_nodes_own():
    node = Resolv(("192.0.2.1", "127.0.0.1"), ("lan",), ("edns0",))
    assert node_default(node, "10.43.0.10") == Resolv(("192.0.2.1",), ("lan",), ("edns0",))


def test_default_on_a_node_that_only_asks_itself_goes_through_the_cluster():
    for node in (Resolv(("127.0.0.53",), ("lan",)), Resolv(("::1",)), Resolv()):
        assert node_default(node, "10.43.0.10").nameservers == ("10.43.0.10",)


def test_searches_and_servers_are_bounded_and_not_doubled():
    many = Resolv(("1.1.1.1",) * 5, tuple(f"d{i}" for i in range(SEARCH_DOMAINS_MAX + 9)))
    lines = render_resolv(many).splitlines()
    assert sum(line.startswith("nameserver") for line in lines) == 3
    assert len(lines[3].split()) == 1 + SEARCH_DOMAINS_MAX
    long = Resolv((), tuple(f"{i:03}" + "x" * 200 for i in range(20)))
    line = render_resolv(long).splitlines()[0]
    assert len(line) - len("search ") <= SEARCH_BYTES_MAX
    assert render_resolv(Resolv((), ("a", "b", "a"))) == "search a b\n"


def test_an_empty_node_file_gives_an_empty_file_not_a_broken_one():
    assert render_resolv(Resolv()) == "\n"


def test_hosts_names_the_pod_at_each_address():
    text = render_hosts(make_pod("web-0"), ("10.42.0.5", "fd00::5"), "cluster.local", "")
    assert text.startswith("# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n")
    assert "10.42.0.5\tweb-0\n" in text
    assert text.endswith("fd00::5\tweb-0\n")


def test_hosts_puts_the_full_name_first_with_a_subdomain():
    text = render_hosts(make_pod("web-0", subdomain="web"), ("10.42.0.5",), "cluster.local.", "")
    assert text.endswith("10.42.0.5\tweb-0.web.default.svc.cluster.local\tweb-0\n")


def test_host_aliases_come_last():
    aliases = [{"ip": "127.0.0.1", "hostnames": ["foo.local", "bar"]}, {"ip": "::2"}]
    text = render_hosts(make_pod(hostAliases=aliases), ("10.42.0.5",), "cluster.local", "")
    assert text.endswith("# Entries added by HostAliases.\n127.0.0.1\tfoo.local\tbar\n::2\t\n")


@pytest.mark.parametrize(
    ("spec", "name"),
    [
        ({}, "web"),
        ({"setHostnameAsFQDN": True}, "web"),
        ({"hostname": "db", "subdomain": "pg"}, "db"),
        (
            {"hostname": "db", "subdomain": "pg", "setHostnameAsFQDN": True},
            "db.pg.default.svc.cluster.local",
        ),
    ],
)
def test_the_name_the_kernel_says(spec, name):
    assert kernel_name(make_pod(**spec), "cluster.local") == name


def test_a_full_name_that_is_too_long_is_refused():
    long = make_pod(hostname="x" * 40, subdomain="pg", setHostnameAsFQDN=True)
    with pytest.raises(ConfigError, match="64 characters is the max, 69 characters requested"):
        kernel_name(long, "cluster.local")


@pytest.mark.parametrize(
    ("policy", "servers"),
    [("ClusterFirst", ("127.0.0.53",)), ("Default", ("127.0.0.53",)),
     ("ClusterFirstWithHostNet", ("10.43.0.10",))],
)  # fmt: skip
def test_a_pod_in_the_hosts_network_asks_whom_the_host_asks(policy, servers):
    pod = make_pod(dnsPolicy=policy, hostNetwork=True)
    found = resolver(pod, Resolv(("127.0.0.53",)), "10.43.0.10", "cluster.local")
    assert found.nameservers == servers


OWN = {
    "nameservers": ["192.0.2.9", "10.43.0.10"],
    "searches": ["own.example"],
    "options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}],
}


@pytest.mark.parametrize(
    ("policy", "servers", "searches", "options"),
    [
        ("None", ("192.0.2.9", "10.43.0.10"), ("own.example",), ("ndots:2", "edns0")),
        ("Default", ("192.0.2.1", "192.0.2.9", "10.43.0.10"), ("lan", "own.example"),
         ("rotate", "ndots:2", "edns0")),
        ("ClusterFirst", ("10.43.0.10", "192.0.2.9"),
         ("default.svc.cluster.local", "svc.cluster.local", "cluster.local", "lan", "own.example"),
         ("ndots:2", "edns0")),
    ],
)  # fmt: skip
def test_a_pods_own_config_comes_on_top_of_its_policy(policy, servers, searches, options):
    node = Resolv(("192.0.2.1",), ("lan",), ("rotate",))
    pod = make_pod(dnsPolicy=policy, dnsConfig=OWN)
    assert resolver(pod, node, "10.43.0.10", "cluster.local") == Resolv(servers, searches, options)


def test_a_pod_in_the_nodes_network_knows_what_the_node_knows():
    aliases = [{"ip": "192.0.2.9", "hostnames": ["nas"]}]
    node = "127.0.0.1 localhost\n127.0.1.1 attic\n192.0.2.7 printer\n"
    pod = make_pod(hostNetwork=True, hostAliases=aliases)
    text = render_hosts(pod, ("192.0.2.1",), "cluster.local", node)
    assert text.startswith(f"# Kubernetes-managed hosts file (host network).\n{node}")
    assert "192.0.2.9\tnas" in text
    assert pod.metadata.name not in text


def test_stored_text_adds_no_words_or_lines():
    bad = "x\nsearch injected"
    pod = make_pod(
        hostname=bad,
        dnsPolicy="None",
        dnsConfig={
            "nameservers": [f"fe80::1%{bad}", "fe80::1%eth0"],
            "searches": [bad, "lan"],
            "options": [{"name": "ndots", "value": bad}, {"name": "edns0"}],
        },
        hostAliases=[
            {"ip": f"fe80::1%{bad}", "hostnames": ["a"]},
            {"ip": "192.0.2.9", "hostnames": [bad, "b"]},
        ],
    )
    resolv = render_resolv(resolver(pod, Resolv(), "10.43.0.10", "cluster.local"))
    assert resolv == "nameserver fe80::1%eth0\nsearch lan\noptions edns0\n"
    hosts = render_hosts(pod, ("10.42.0.2",), "cluster.local", "")
    assert "injected" not in hosts
    assert hosts.endswith("HostAliases.\n192.0.2.9\tb\n")


def test_a_node_without_a_pod_network_still_gives_a_pod_its_own_name_servers():
    node = Resolv(("192.0.2.1",))
    own = make_pod(dnsPolicy="None", dnsConfig={"nameservers": ["192.0.2.53"]})
    assert resolver(own, node, None, "cluster.local").nameservers == ("192.0.2.53",)
    assert resolver(make_pod(), node, None, "cluster.local") == node
