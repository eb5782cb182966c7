"""How IPAddressPools and L2Advertisements are judged and shown."""

from __future__ import annotations

import json
from collections.abc import Iterator

from edgek.api.core import Node, Service
from edgek.api.kinds.addresspool import INTERFACES_IGNORED, IPAddressPool, L2Advertisement
from edgek.api.kinds.service import held_addresses
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import UNSETTLED, Caution, Verdict, named, seconds_since
from edgek.network.addresses.external import announcers
from edgek.network.addresses.pools import Pool, covered, selected_nodes, spans_of
from edgek.projects.wording import edit
from edgek.status.behaviours.base import Behaviour
from edgek.status.explain.policies import judged_by
from edgek.status.printers.describe import Reader, plain
from edgek.status.printers.describe_pods import Page
from edgek.status.printers.tables import AGE, NAME, Column, at, joined


def _hosts_inside(pool: IPAddressPool, snapshot: Snapshot) -> Iterator[Caution]:
    """edgek skips its hosts' addresses, but does not know those of the LAN's other machines."""
    addresses, nodes = Pool(spans_of(pool)), snapshot.list(Node)
    if hosts := [
        n.key.name for n in nodes if any(a.address in addresses for a in n.status.addresses)
    ]:
        yield Caution(
            f"it contains the address of {named('host', hosts)}, so others may be in use too",
            f"list only unused addresses: {command('edit', pool.key)}",
        )


def _why_pool(pool: IPAddressPool, snapshot: Snapshot, _now: float) -> Iterator[str]:
    addresses = Pool(spans_of(pool))
    if not pool.spec.auto_assign:
        yield "autoAssign is false: a Service must name this pool or one of its addresses"
    for service in snapshot.list(Service):
        for ip in (ip for ip in held_addresses(service) if ip in addresses):
            yield f"{ip} belongs to {service.key}"


def _missing_pools(advertisement: L2Advertisement, snapshot: Snapshot) -> Iterator[Caution]:
    for name in advertisement.spec.ip_address_pools:
        if snapshot.get(IPAddressPool, "", name) is None:
            remedy = f"create it, or correct the name: {command('edit', advertisement.key)}"
            steps = Step("create it"), edit("correct the name", advertisement)
            yield Caution(f"there is no IPAddressPool {name!a}", remedy, steps=steps)


def _settled(advertisement: L2Advertisement, snapshot: Snapshot, now: float) -> Verdict:
    able = announcers(snapshot, None)
    if advertisement.spec.node_selectors and not able & selected_nodes(advertisement, snapshot):
        return Verdict(
            UNSETTLED,
            "its nodeSelectors match no node that can announce addresses",
            seconds_since(advertisement.metadata.creation_timestamp, now),
            remedy=(Step("label a node"), edit("change them", advertisement)),
        )
    return judged_by(_missing_pools)(advertisement, snapshot, now)


def _why(advertisement: L2Advertisement, snapshot: Snapshot, _now: float) -> Iterator[str]:
    pools = ", ".join(pool.key.name for pool in covered(advertisement, snapshot))
    yield f"pools: {pools or 'none'}"
    yield f"nodes: {', '.join(sorted(selected_nodes(advertisement, snapshot))) or 'none'}"
    if advertisement.spec.interfaces:
        yield INTERFACES_IGNORED


def _describe(page: Page, doc: Document, reader: Reader, now: float) -> None:
    plain(page, doc, reader, now)
    for name, value in (doc.get("spec") or {}).items():
        page.field(name[:1].upper() + name[1:], json.dumps(value))


ADDRESS_POOL = Behaviour(
    kind=IPAddressPool,
    settled=judged_by(_hosts_inside),
    why=_why_pool,
    describe=_describe,
    columns=(
        NAME,
        Column("Auto Assign", at("spec", "autoAssign", default=True)),
        Column("Avoid Buggy IPs", at("spec", "avoidBuggyIPs", default=False)),
        Column("Addresses", joined("spec", "addresses")),
        AGE,
    ),
)
L2_ADVERTISEMENT = Behaviour(
    kind=L2Advertisement,
    settled=_settled,
    why=_why,
    describe=_describe,
    columns=(NAME, Column("IPAddressPools", joined("spec", "ipAddressPools")), AGE),
)
