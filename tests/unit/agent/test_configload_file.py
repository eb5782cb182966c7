"""agent.toml as people save it, and its registry settings."""

from __future__ import annotations

import tomllib

import pytest

from edgek.agent import configload
from edgek.agent.configload import load
from edgek.cluster.gossip.settings import PRESETS, preset
from edgek.config import GOSSIP_PRESETS
from edgek.errors import Invalid
from edgek.host.runtime.podman.registry_config import write
from edgek.network.dns.message import encode_name
from edgek.network.dns.zone import DOMAIN_BYTES_MAX
from edgek.server.listener import SOCKET_PATH_BYTES_MAX

TEXT = '# Küche\r\nnode_name = "attic"\r\npods_max = 7\r\n'
PEM = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"


def read(tmp_path, data: bytes | str):
    file = tmp_path / "agent.toml"
    file.write_bytes(data.encode() if isinstance(data, str) else data)
    return load({}, {}, file)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_saved_on_windows(tmp_path, encoding):
    config = read(tmp_path, TEXT.encode(encoding))
    assert (config.node_name, config.pods_max) == ("attic", 7)


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (TEXT.encode("cp1252"), "line 1 is not UTF-8 text"),
        ("pods_max = 7".encode("utf-16-be"), "UTF-16 without a byte order mark"),
        ("pods_max = 7".encode("utf-32"), "line 1 has zero bytes, as in UTF-32"),
        (TEXT.encode() + "witness = true\n".encode("utf-16-le"), "zero bytes"),
        ("node_name = \u201cattic\u201d\n", "left double quotation mark"),
        ("pods_max =\u00a07\n", "no-break space"),
        ("node_name = attic\n", "line 1, column 13"),
        ("x = " + "[" * 5000, "is not TOML"),
        ("pod_cdir = 1", 'pod_cdir: unknown setting (did you mean "pod_cidr"?)'),
        ("[agent]\npods_max = 1", "no [sections]"),
        ("lb_pool = 5", "lb_pool: expected a list"),
        ("lease_s = nan", "lease_s: expected a number"),
        ("lease_s = " + "9" * 400, "lease_s: expected a number"),
        ("pods_max = " + "9" * 30, "too large"),
        ('state_dir = "/a\\u0000"', "state_dir: expected text"),
        ("peer_port = 70000", "peer_port: expected 0 to 65535"),
        ('ingress_trusted_proxies = ["fe80::1%eth0"]', "an address or a range"),
        ("ingress_header_bytes_max = 1000", "15360"),
        ('dns_upstream = ["192.0.2.1:99999"]', "port up to 65535"),
        ('gossip_preset = "vpn"', "gossip_preset: expected one of lan, wan, local"),
        ('cluster_domain = "küche.local"', "cluster_domain: expected a DNS name"),
        ('cluster_domain = ".local"', "cluster_domain: expected a DNS name"),
        (f'cluster_domain = "{"a" * 57}"', "up to 56 characters"),
        (f'run_dir = "/{"a" * 88}"', "too long for the API's socket"),
        ("peer_port = 7946", "peer_port: 7946 is also gossip_port"),
        ("gossip_port = 5533", "gossip_port: 5533 is also dns_port"),
        ("discovery = true\ndns_port = 7947", "discovery: it needs port 7947"),
        ("pull_backoff_max_s = -1", "expected 0 or more"),
        ("podman_calls_max = -1", "expected 1 or more"),
        ("podman_timeout_s = inf", "podman_timeout_s: expected"),
        ('service_cidr = "10.43.0.0/30"', "too small"),
        ('pod_cidr = "10.42.0.0/25"', "smaller than one node's part"),
        ('registry_mirrors = ["mirror.lan"]', "docker.io=mirror.lan:5000"),
        ('registries_insecure = ["me:hunter2@r.lan"]', "got '...@r.lan'"),
        ('registry_cas = ["r.lan=/no/such.crt"]', "/no/such.crt cannot be read"),
        ('registry_cas = ["r.lan=/dev/null"]', "holds no certificate"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_mistake_names_the_file_and_the_cause(tmp_path, data, words):
    with pytest.raises(Invalid) as caught:
        read(tmp_path, data)
    (said,) = map(str, caught.value.errors)
    assert said.startswith(f"{tmp_path}/agent.toml: ")
    assert words in said


def test_a_port_that_only_root_may_bind_is_refused_unless_the_host_allows_it(tmp_path, monkeypatch):
    lowest = tmp_path / "lowest"
    monkeypatch.setattr(configload, "LOWEST_PORT_FILE", lowest)
    lowest.write_text("1024\n")
    with pytest.raises(Invalid) as caught:
        read(tmp_path, "dns_port = 53")
    assert "choose a port from 1024 on" in str(caught.value.errors[0])
    lowest.write_text("53\n")
    assert read(tmp_path, "dns_port = 53").dns_port == 53


def test_the_parts_of_the_agent_take_what_loading_lets_pass(tmp_path):
    assert set(GOSSIP_PRESETS) == PRESETS.keys()
    assert preset(read(tmp_path, 'gossip_preset = "WAN"').gossip_preset) is PRESETS["wan"]
    longest = read(tmp_path, f'cluster_domain = "{"a" * 56}"\nrun_dir = "/{"a" * 87}"')
    assert len(encode_name(longest.cluster_domain)) == DOMAIN_BYTES_MAX
    assert len(str(longest.socket)) + 8 == SOCKET_PATH_BYTES_MAX


def test_registry_settings_reach_podman_and_leave_with_the_setting(tmp_path):
    (tmp_path / "ca.crt").write_text(PEM)
    folder = tmp_path / "containers"
    foreign = folder / "certs.d" / "b.lan" / "client.cert"
    foreign.parent.mkdir(parents=True)
    foreign.touch()
    config = read(
        tmp_path,
        f"""
        registry_mirrors = ["docker.io = http://m.lan:81/hub/", "docker.io=https://n.lan"]
        registries_insecure = ["r.lan:5000"]
        registry_cas = ["a.lan={tmp_path}/ca.crt", "b.lan={tmp_path}/ca.crt"]
        """,
    )
    assert write(config, folder)
    assert not write(config, folder)
    conf = tomllib.loads((folder / "registries.conf.d" / "edgek.conf").read_text())
    mirrors = [("m.lan:81/hub", True), ("n.lan", False)]
    assert conf["registry"] == [
        {"location": "r.lan:5000", "insecure": True},
        {
            "location": "docker.io",
            "insecure": False,
            "mirror": [{"location": place, "insecure": plain} for place, plain in mirrors],
        },
    ]
    assert PEM in (folder / "certs.d" / "a.lan" / "edgek.crt").read_text()
    assert write(read(tmp_path, ""), folder)
    assert set(folder.rglob("*")) == {folder / "certs.d", foreign.parent, foreign}
