"""The warnings about what no grant can give."""

import pytest

from edgek.projects.compose.host import Host
from tests.support.objects.compose import Applied


@pytest.mark.parametrize(
    ("existing", "added", "is_told"),
    [([], [], True), (["web"], [], False), (["web"], ["CAP_NET_RAW"], True)],
)
def test_raw_sockets_are_named_once_unless_they_are_asked_for(tmp_path, existing, added, is_told):
    web = {"network_mode": "host", "cap_add": added}
    result = Applied(tmp_path, Host(services=frozenset(existing)), web=web)
    assert any("raw sockets" in it.message for it in result.warnings) == is_told


def test_the_system_bus_is_named(tmp_path):
    (warning,) = Applied(tmp_path, Host(), web=["/var/run/dbus/:/run/dbus:ro"]).warnings
    assert "D-Bus" in warning.message
