"""The pods' path between two hosts."""

from edgek.host.facts.health import NETWORK, PATHS
from edgek.network.encryption import EncryptionReport
from edgek.network.path_probe import LOSES_LARGE, NAT, NO_PATH, Path
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied
from tests.unit.status.behaviours.delivered.cases_hosts import health

PATH = Path("10.42.2.0/24", "10.1.0.5", "10.2.0.7", "4789", NO_PATH, "10.42.2.2")


def finds(**fields):
    return health(PATHS, ok=False, facts={"n2": PATH._replace(**fields).fact()})


NODE = {"kind": "Node", "name": "n1", "field": "networks", "healthy": applied()}
BROKEN = {"when": "Its pods do not reach a pod of another host, or large packets to it are lost."}
MENDED = health(PATHS, ok=True)
CUT_OFF = EncryptionReport(
    cut_off=frozenset({"n2"}), port="51871", failure="this kernel has no WireGuard"
)
CASES = (
    Case(
        **NODE, **BROKEN, broken=finds(), mended=MENDED, words="n1 cannot reach pods on n2",
        remedy="open UDP 4789 in the firewall between 10.1.0.5 and 10.2.0.7",
    ),
    Case(
        **NODE, **BROKEN, broken=finds(state=NAT), mended=MENDED, words="cannot reach",
        remedy="connect the hosts by a VPN",
    ),
    Case(
        **NODE, **BROKEN, broken=finds(port=""), mended=MENDED, words="cannot reach",
        remedy='network_encryption = "wireguard"',
    ),
    Case(
        **NODE, **BROKEN, broken=finds(state=LOSES_LARGE, mtu="1340"), mended=MENDED,
        words="lose large packets", remedy="mtu 1340`; then on host n2",
    ),
    Case(
        **NODE, when="That path is broken, and the other host has no pod.", state=WARNING,
        broken=finds(pod=""), mended=MENDED, words="cannot reach", remedy="open UDP 4789",
    ),
    Case(
        **NODE, when="Its pods need WireGuard to reach another host's, and do not have it.",
        broken=health(NETWORK, ok=True, facts=CUT_OFF.facts()), mended=health(NETWORK, ok=True),
        words="UDP 51871", remedy='network_encryption = "off"',
    ),
)  # fmt: skip
