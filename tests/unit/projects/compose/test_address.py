"""`x-edgek.address` becomes a LoadBalancer for the ports that are published on all addresses."""

from types import SimpleNamespace

import pytest

from edgek.errors import Invalid
from edgek.projects.compose.trust import FolderGuard
from tests.support.objects.compose import PORTS, web

ADDRESS = "x-edgek: {address: 192.0.2.50}"


def test_only_the_ports_on_all_addresses_answer_there_and_no_pod_changes():
    ports = "ports: ['8080:80', '53:5353/udp', '127.0.0.1:81:81']"
    result = web(ports, ADDRESS)
    spec = result.spec("Service/web-address")
    assert spec["loadBalancerIP"] == "192.0.2.50"
    found = [(port["port"], port["protocol"], port["targetPort"]) for port in spec["ports"]]
    assert found == [(8080, "TCP", 80), (53, "UDP", 5353)]
    assert result.docs["Deployment/web"] == web(ports).docs["Deployment/web"]


def test_an_address_without_such_a_port_gives_a_warning():
    result = web("ports: ['127.0.0.1:81:81']", ADDRESS)
    assert result.named("Service") == ["web"]
    assert [warning.path for warning in result.warnings] == ["x-edgek.address"]


@pytest.mark.parametrize(
    "value", ["nas", "192.0.2.50/24", "127.0.0.1", "'2001:db8::1'", "50", "[]"]
)
def test_anything_but_an_ipv4_address_is_refused(value):
    with pytest.raises(Invalid) as raised:
        web(PORTS, f"x-edgek: {{address: {value}}}")
    (error,) = raised.value.errors
    assert (error.path, error.message) == ("x-edgek.address", "expected an IPv4 address of a LAN")


def test_a_new_address_in_a_file_that_a_service_can_write_needs_an_agreement():
    asked = []
    guard, project = (
        FolderGuard("/srv/app", ["/srv/app"], asked.append),
        SimpleNamespace(doc={"services": {}}),
    )
    for extension in ("", ADDRESS):
        guard.check_access(project, list(web(PORTS, extension).docs.values()), {})
    assert list(map(str, asked[-1])) == ["run a service with the address 192.0.2.50"]
