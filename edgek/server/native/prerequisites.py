"""Finds what a site lacks for the objects of a plan, and the command that supplies each. Pure."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from math import inf
from typing import Any, cast

from edgek.api.core import Namespace, Node, Secret, Service
from edgek.api.grant import HOST_NETWORK, host_command
from edgek.api.kinds import service as services
from edgek.api.kinds.addresspool import IPAddressPool
from edgek.api.kinds.certificate import CLUSTER_ISSUER, TLS_ACME, Certificate
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.daemonset import DaemonSet
from edgek.api.kinds.gateway import Gateway
from edgek.api.kinds.ingress import Ingress, class_of
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.api.kinds.issuer import DEFAULT, ClusterIssuer, Issuer
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import FOLDER_CLASS, PersistentVolumeClaim
from edgek.api.meta import Object, ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import KINDS
from edgek.api.remedies.advice import command
from edgek.api.workload import Workload
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.reserved import ENSURED
from edgek.controllers.admission.steps.certificates import hosts_by_secret
from edgek.controllers.certificates import for_routes
from edgek.controllers.claims import ephemeral, matching
from edgek.controllers.scheduler import shares
from edgek.controllers.scheduler.needs import lacking
from edgek.controllers.scheduling.affinity import admits
from edgek.network.addresses.blocks import address_spans
from edgek.network.addresses.pools import pools_for
from edgek.network.routes import gateways, ingress
from edgek.status.behaviours.registry import behaviour_of
from edgek.status.explain.dry_run import AppliedSnapshot, pod_set
from edgek.util.classes import evolve, frozen

# A host has one lowest port, so only the command with the lowest of all is listed.
_PORT = re.compile(r" --lowest-port (\d+)$")
_ANY_PORT = "its option `--lowest-port PORT` if a pod listens on an undeclared port below 1024"


@frozen
class Missing:
    what: str
    command: str
    note: str = ""
    blocks: bool = False  # Its pods cannot be placed.
    nodes: tuple[str, ...] = ()  # The command is needed on one of these.
    words: tuple[str, ...] = ()  # arguments that this object adds to the command


class Survey:
    """Collects what objects miss in the state after their apply, and lists each thing once."""

    def __init__(
        self, objects: Sequence[Object], snapshot: Snapshot, lb_pool: Sequence[str]
    ) -> None:
        self._view = cast("Snapshot", AppliedSnapshot(snapshot, objects))
        self._lb_pool = address_spans(lb_pool)
        self._found: dict[tuple[str, str], list[tuple[ObjectKey, Missing]]] = {}
        self._taken = {
            ip
            for service in self._view.list(Service)
            for ip in (*services.held_addresses(service), *services.requested_addresses(service))
        }

    def add(self, obj: Object) -> None:
        for missing in self._missing(obj, self._view):
            key = _PORT.sub("", missing.command), missing.note
            self._found.setdefault(key, []).append((obj.key, missing))

    def entries(self) -> list[dict[str, Any]]:
        """The commands for the cluster come first, and then those for hosts."""
        return [_entry(self._found[key]) for key in sorted(self._found)]

    def _missing(self, obj: Object, view: Snapshot) -> Iterator[Missing]:
        name = obj.key.namespace
        if name and name not in ENSURED and view.get(Namespace, "", name) is None:
            yield _create("namespace", name, "the namespace")
        if isinstance(obj, PersistentVolumeClaim):
            yield from _storage(obj, view)
        elif isinstance(obj, PersistentVolume):
            yield from _share(obj, view.list(Node), view)
        elif isinstance(obj, Service) and obj.spec.type == "LoadBalancer":
            yield from self._addresses(obj, view)
        elif isinstance(obj, Certificate):
            yield from _issuer(obj.issuer_key(), view)
        elif isinstance(obj, Ingress | Gateway | IngressRoute):
            yield from _of_route(obj, view)
        for pod in _pods(obj, view):
            if lack := lacking(pod, view):
                for need in lack.needs:
                    yield Missing(need.what, need.command, blocks=need.required, nodes=lack.nodes)
                    declares = any(c.ports for c in pod.spec.every_container)
                    if need.command == host_command(HOST_NETWORK) and not declares:
                        yield Missing(_ANY_PORT, need.command, nodes=lack.nodes)
            for claim in filter(
                None, (*claims.claims_of(pod, view).values(), *ephemeral.claims_for(pod))
            ):
                yield from _storage(claim, view)
                for volume in (
                    matching.candidates(claim, view)[:1] if not pod.spec.node_name else ()
                ):
                    yield from _share(volume, [n for n in view.list(Node) if admits(pod, n)], view)

    def _addresses(self, service: Service, view: Snapshot) -> Iterator[Missing]:
        if services.own_address(service):
            return
        pools, held = pools_for(service, view, self._lb_pool), services.held_addresses(service)
        asked = services.requested_addresses(service)
        words = tuple(ip for ip in asked if ip not in held and not any(ip in p for p in pools))
        if not asked and not held:
            offered = (
                ip
                for p in pools
                if p.automatic
                for f in sorted(p.families())
                for ip in p.addresses(f)
            )
            free = next((ip for ip in offered if ip not in self._taken), None)
            self._taken |= {free} if free else set()
            words = () if free else ("FIRST-LAST",)
        name = services.pool_name(service) or "lan"
        if words and (pool := view.get(IPAddressPool, "", name)):
            yield Missing(
                f"addresses in the pool {name}", f"{command('edit', pool.key)}  # add", words=words
            )
        elif words:
            yield evolve(_create("ipaddresspool", name, "the address pool"), words=words)


def _entry(found: Sequence[tuple[ObjectKey, Missing]]) -> dict[str, Any]:
    every = [it for _, it in found]
    first = min(every, key=lambda it: [*map(int, _PORT.findall(it.command)), inf])
    choices = {frozenset(it.nodes) for it in every if it.nodes}
    hosts = sorted(" or ".join(sorted(c)) for c in choices if not any(o < c for o in choices))
    words = sorted({word for it in every for word in it.words})
    return {
        "what": " and ".join(dict.fromkeys(it.what for it in every if it.command == first.command)),
        "command": " ".join((first.command, *map(shlex.quote, words))),
        "note": f"on {', and on '.join(hosts)}" if hosts else first.note,
        "blocks": any(it.blocks for it in every),
        "objects": [list(key) for key in dict.fromkeys(key for key, _ in found)],
    }


def _create(kind: str, name: str, what: str) -> Missing:
    return Missing(f"{what} {name}", f"edgek create {kind} {shlex.quote(name)}")


def _pods(obj: Object, view: Snapshot) -> list[Pod]:
    """Return the object's pods that stay, and samples of the new ones."""
    dry_run = behaviour_of(KINDS.by_name[obj.KIND]).dry_run
    made = dry_run(obj, view) if dry_run else None
    if made is None and isinstance(obj, CronJob | Workload):
        template = (
            obj.spec.job_template.spec.template if isinstance(obj, CronJob) else obj.template()
        )
        made = pod_set(obj, template, obj, (), (), 1)
    if made is None:
        return []
    made.owner = made.owner and obj  # Policies select by the kind that the user wrote.
    samples = made.new if isinstance(obj, DaemonSet) else int(made.new > 0 or not made.stays)
    return [*made.stays, *map(made.pod, range(samples))]


def _storage(claim: PersistentVolumeClaim, view: Snapshot) -> Iterator[Missing]:
    if claims.volumes_of(claim, view) or not (why := matching.why_unmatched(claim, view)):
        return
    name = claims.class_name(claim, view)
    if name == FOLDER_CLASS:  # It has no StorageClass, and its verdict has the remedy.
        look = str(command("why", claim.key))
        yield Missing(f"the folder of the claim {claim.key.name}", look, why)
        return
    found = claims.storage_class(name, view)
    static = found and (found.provisions() or found.provisioner == "kubernetes.io/no-provisioner")
    if static or not name or claim.spec.volume_name or claim.spec.selector:
        yield Missing(
            f"a volume for the claim {claim.key.name}",
            "edgek apply -f VOLUME.yaml",
            why,
            blocks=True,
        )
        return
    missing = evolve(_create("storageclass", name, "the storage class"), blocks=True)
    if found is not None:
        note = f"in place of the one with {found.provisioner}: delete that, and its manifest"
        missing = evolve(missing, note=note)
    yield missing


def _share(volume: PersistentVolume, nodes: Sequence[Node], view: Snapshot) -> Iterator[Missing]:
    names = tuple(node.key.name for node in nodes)
    for need in shares.of_volume(volume, view):
        if not any(map(need.met, nodes)):
            yield Missing(need.what, need.command, blocks=True, nodes=names)


def _of_route(route: Ingress | Gateway | IngressRoute, view: Snapshot) -> Iterator[Missing]:
    if isinstance(route, Gateway) and gateways.class_problem(route, view):
        name = route.spec.gateway_class_name
        what = f"a controller for the Gateway class {name}"
        yield Missing(what, gateways.serve_command(name, view))
    if isinstance(route, Ingress) and ingress.class_missing(route, view):
        yield _create("ingressclass", class_of(route) or "", "the Ingress class")
    default = any(it.metadata.annotations.get(DEFAULT) == "true" for it in view.list(ClusterIssuer))
    for name, hosts in hosts_by_secret(route).items():
        if asked := for_routes.asks(route, name, view):
            yield from _issuer(asked[0], view)
        elif not (
            default
            or route.metadata.annotations.get(TLS_ACME) == "false"
            or all(host.startswith("*") for host in hosts)
            or view.get(Secret, route.key.namespace, name)
            or view.indexed(Certificate, "secret", f"{route.key.namespace}/{name}")
        ):
            create = "edgek issuer create home --local --default"
            yield Missing("a default issuer", create, "or create the TLS Secrets yourself")


def _issuer(key: ObjectKey, view: Snapshot) -> Iterator[Missing]:
    shared = key.kind == ClusterIssuer.KIND
    if view.get(ClusterIssuer if shared else Issuer, key.namespace, key.name) is None:
        how = "--local"
        if "letsencrypt" in key.name.replace("-", ""):
            server = "letsencrypt-staging" if "stag" in key.name else "letsencrypt"
            how = f"--acme {server} --email ADDRESS"
        note = "" if shared else f"then name it as a ClusterIssuer ({CLUSTER_ISSUER})"
        yield Missing(
            f"the {key.kind} {key.name}", f"edgek issuer create {shlex.quote(key.name)} {how}", note
        )
