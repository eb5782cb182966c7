"""Address pools, their advertisements, and the LoadBalancers that they serve."""

from edgek.api.core import Node, Service
from edgek.api.kinds.node import ANNOUNCING, ON_NETWORKS, WIRELESS
from edgek.network.addresses.external import EXCLUDED
from tests.support.objects.storagekit import manifest, report
from tests.unit.status.behaviours.delivered.case import WARNING, Case, applied, steps
from tests.unit.status.behaviours.delivered.cases_routes import SITE, patched

METALLB = "metallb.io/v1beta1"


def pool(name="web", addresses="192.0.2.200/31", **spec):
    return manifest("IPAddressPool", name, METALLB, spec={"addresses": [addresses], **spec})


def advertisement(**spec):
    return applied(manifest("L2Advertisement", "web", METALLB, spec=spec), wait_s=60)


def balancer(pool_name="", policy="Cluster"):
    notes = f"annotations: {{metallb.io/address-pool: '{pool_name}'}}"
    service = SITE[1].replace("name: web", f"name: web, {notes}", 1)
    return applied(SITE[0], f"{service}  type: LoadBalancer\n  externalTrafficPolicy: {policy}\n")


def own_address(ip):
    notes = "annotations: {edgek.dev/own-address: 'true'}"
    service = SITE[1].replace("name: web", f"name: web, {notes}", 1)
    return applied(SITE[0], f"{service}  type: LoadBalancer\n  loadBalancerIP: {ip}\n")


def host_inside(cluster):
    report(cluster, "n2", addresses=[{"type": "InternalIP", "address": "192.0.2.201"}])


def network_says(message):
    def step(cluster):
        ready = cluster.doc(Node, "n2", "")["status"]["conditions"]
        said = {"type": "NetworkUnavailable", "status": "False", "message": message}
        said["reason"] = "PeersNotReached" if message else "NetworkReady"
        said["facts"] = {part.split()[0]: part for part in message.split("; ") if part}
        report(cluster, "n2", conditions=[*(c for c in ready if c["type"] != said["type"]), said])

    return step


def with_facts(cluster, name, type_, facts):
    others = [c for c in cluster.doc(Node, name, "")["status"]["conditions"] if c["type"] != type_]
    report(cluster, name, conditions=[*others, {"type": type_, "status": "True", "facts": facts}])


def on_the_lan(*names, wireless=""):
    """These hosts are on the pool's network, and the others on another."""

    def step(cluster):
        for name in ("n1", "n2", "n3"):
            network = "192.0.2.0/24" if name in names else "198.51.100.0/24"
            with_facts(cluster, name, ON_NETWORKS, {network: "eth0", WIRELESS: wireless})

    return step


def apart_from_the_pods(cluster):
    on_the_lan(*{"n1", "n2", "n3"} - {pod.spec.node_name for pod in cluster.live()})(cluster)


def labelled(**labels):
    return lambda cluster: cluster.edit(
        Node, "n2", lambda d: d["metadata"].update(labels=labels), ""
    )


def announcing(cluster):
    with_facts(cluster, "n2", ANNOUNCING, {"192.0.2.200": "1"})


ONLY_N2 = steps(on_the_lan("n2"), applied(pool()), balancer())
UNSERVED = "No host on its address's network can announce it."
ELSEWHERE = "is not announced: it is not in any of this host's networks"
OTHER = applied(pool("other", "192.0.2.210/32"))
NONE_SERVES = "No IPAddressPool serves it, or the one that it names is missing."
CASES = (
    Case(
        kind="IPAddressPool", field="`addresses`", when="They include a host's own address.",
        healthy=applied(pool(), wait_s=60), broken=host_inside, state=WARNING, words="host n2",
        mended=applied(pool(addresses="192.0.2.200/32")),
    ),
    Case(
        kind="L2Advertisement", field="`ipAddressPools`", when="One of them does not exist.",
        healthy=advertisement(), broken=advertisement(ipAddressPools=["web"]), state=WARNING,
        words="no IPAddressPool 'web'", mended=applied(pool()),
    ),
    Case(
        kind="L2Advertisement", field="`nodeSelectors`", when="They match no eligible node.",
        healthy=advertisement(nodeSelectors=[{"matchLabels": {"kubernetes.io/hostname": "n1"}}]),
        broken=advertisement(nodeSelectors=[{"matchLabels": {"wired": "yes"}}]),
        words="match no node", mended=advertisement(),
    ),
    Case(
        kind="Service", field="`type: LoadBalancer`", when=NONE_SERVES, healthy=applied(pool()),
        broken=balancer("other"), words="no IPAddressPool 'other'", mended=OTHER,
    ),
    Case(
        kind="Service", field="`type: LoadBalancer`", when=NONE_SERVES,
        healthy=applied(pool(autoAssign=False)), broken=balancer(), words="autoAssign",
        remedy="metallb.io/address-pool", mended=balancer("web"),
    ),
    Case(
        kind="Service", field="annotations", when="Its address is not of the pool that they name.",
        healthy=steps(applied(pool()), balancer("web")), words="it keeps 192.0.2.200",
        broken=applied(pool(addresses="192.0.2.220/31")), mended=patched(Service),
    ),
    Case(
        kind="Service", field="`type: LoadBalancer`",
        when="Its address is in no pool, or its IPAddressPool is not on the hosts' LAN.",
        healthy=steps(applied(pool()), balancer(), network_says(f"192.0.2.20 {ELSEWHERE}")),
        broken=network_says(f"192.0.2.20 {ELSEWHERE}; 192.0.2.200 {ELSEWHERE}"),
        words=f"on node n2, 192.0.2.200 {ELSEWHERE}", remedy="move-address",
        mended=network_says(""),
    ),
    Case(
        kind="Service", field="annotations", when="Its own address is not on the hosts' LAN.",
        healthy=own_address("198.51.100.50"), broken=network_says(f"198.51.100.50 {ELSEWHERE}"),
        words=f"198.51.100.50 {ELSEWHERE}", remedy="unused address",
        mended=own_address("192.0.2.50"),
    ),
    Case(
        kind="Service", field="`type: LoadBalancer`", when=UNSERVED, healthy=ONLY_N2,
        broken=labelled(**{EXCLUDED: "true"}), words="host n2 on its network cannot",
        remedy=f"edgek label node n2 {EXCLUDED}-", mended=labelled(),
    ),
    Case(
        kind="Service", field="`type: LoadBalancer`", when=UNSERVED, healthy=ONLY_N2,
        broken=lambda cluster: cluster.away("n2"), words="host n2 on its network cannot",
        remedy="bring host n2 back", mended=lambda cluster: cluster.everybody(),
    ),
    Case(
        kind="Service", field="`type: LoadBalancer`", when=UNSERVED, healthy=ONLY_N2,
        broken=advertisement(nodeSelectors=[{"matchLabels": {"kubernetes.io/hostname": "n1"}}]),
        words="host n2 on its network cannot", remedy="select host n2", mended=advertisement(),
    ),
    Case(
        kind="Service", field="`externalTrafficPolicy`",
        when="It is `Local`, and no host that can announce the address has a ready pod.",
        healthy=steps(on_the_lan("n1", "n2", "n3"), applied(pool()), balancer(policy="Local")),
        broken=apart_from_the_pods, words="no host that can announce 192.0.2.200",
        remedy="externalTrafficPolicy", mended=patched(Service),
    ),
    Case(
        kind="Service", field="`type: LoadBalancer`", when="Its address is announced on Wi-Fi.",
        healthy=steps(ONLY_N2, announcing, on_the_lan("n2", wireless="wlan0")), state=WARNING,
        broken=on_the_lan("n2", wireless="eth0 wlan0"), words="n2 announces 192.0.2.200 on Wi-Fi",
        remedy="cable", mended=on_the_lan("n2"),
    ),
)  # fmt: skip
