"""What the plan, the visitor and the way back need to know where Traefik serves projects."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress

from edgek.api.document import Doc
from edgek.api.kinds.traefik_rules import Match
from edgek.api.machinery.places import TextPosition
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.host.install import packages
from edgek.procedures.adopt.checks import routes
from edgek.procedures.adopt.checks.visitor import Check, VisitedRoute
from edgek.procedures.adopt.common import cluster, messages
from edgek.procedures.adopt.project import images
from edgek.procedures.adopt.project.plan import ProjectPlan
from edgek.procedures.adopt.project.source import ProjectSource
from edgek.procedures.adopt.traefik import access, certificates, configuration, losses, middlewares
from edgek.procedures.adopt.traefik.configuration import Traefik, is_traefik, labels_of, sections
from edgek.procedures.adopt.traefik.routing import Router, Routing, RoutingOrigin, collect
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import IN_DOCKER, AdoptionRecord
from edgek.projects.compose.names import dns_name
from edgek.projects.compose.project import Project


def services(found: Sequence[Container]) -> set[str]:
    """Return the services among these containers that edgek's proxy replaces. Raises Failure."""
    return {each.service for each in found if configuration.read(each)}


def without_services(record: AdoptionRecord, name: str) -> ProjectSource:
    """Return the source of a project of which edgek runs nothing, so its files need no reading."""
    doc: Doc = {key: {} for key in ("services", "volumes", "networks", "secrets", "configs")}
    project = Project(name, record.folder, "", doc, TextPosition((1, 1)))
    return ProjectSource(project, [], record.running, [], "", None)


def add_to(
    plan: ProjectPlan,
    every: Sequence[Container],
    records: Mapping[str, AdoptionRecord],
    group: Collection[str],
    without: Collection[str],
) -> None:
    """Add to a project's plan what becomes of Traefik's work for it. Raises Failure.

    `group` has the projects that move with it."""
    project = plan.record.project
    own = [_origin_in_files(plan, each) for each in plan.source.containers]
    own = [origin for origin in own if configuration.is_true(origin.settings.get("enable", "1"))]
    has_routers = any(sections(origin.settings, "http.routers") for origin in own)
    plan.doubts += _dropped_labels(plan)
    plan.carried.ports = _exposed_ports(plan)
    traefik = _current(every) if has_routers or services(plan.found) else None
    if traefik is None:
        return
    adopted = {name for name, saved in records.items() if saved.state != IN_DOCKER}
    kept = {each.id for each in plan.source.containers}
    others = [each for each in every if each.id not in kept]
    origins = [*_origins(traefik, others, {*group, *adopted}, without), *own]
    routing = collect(traefik, origins)
    ports = _proxy_ports()
    if traefik.container.project == project:
        plan.notes.append(f"edgek's proxy takes the place of {traefik.container.name}.")
        if traefik.container.health == "restarting":
            plan.doubts.append(
                f"{traefik.container.name} keeps restarting, so its routes do not answer. edgek "
                "will open them, and cannot check that they answer as before."
            )
        plan.notes += losses.notes(routing)
        plan.doubts += losses.doubts(routing, origins, ports)
    if not has_routers:
        return
    _check_proxy(traefik.container, project, group)
    routers = [router for router in routing.routers if router.origin in own]

    def namespace_of(other: str) -> str:
        saved = plan.record if other == project else records.get(other)
        return saved.namespace if saved else dns_name(other)

    for docs, note in middlewares.stand_ins(
        routing, own, plan.record.namespace, every, namespace_of
    ):
        plan.carried.docs += docs
        plan.notes += filter(None, [note])
    _add_certificates(plan, traefik, routers)
    plan.notes += (
        f"The router {router.name} will answer plain HTTP, which Traefik redirects to HTTPS. "
        f"To redirect it, give it the label traefik.http.routers.{router.name}.tls=true."
        for router in routers
        if access.loses_redirect(routing, router)
    )
    access.check(routing, routers, ports)


def _exposed_ports(plan: ProjectPlan) -> dict[str, list[int]]:
    """Return the TCP ports that the project's images expose, by the names in its files."""
    described = images.describe(plan.source.containers)
    ports = {}
    for each in plan.source.containers:
        exposed = (described[each.doc["Image"]]["Config"] or {}).get("ExposedPorts") or ()
        numbers = (text.removesuffix("/tcp") for text in exposed)
        name = plan.source.project.doc["services"][each.service]["image"]
        ports[name] = [int(number) for number in numbers if number.isdecimal()]
    return ports


def _origin_in_files(plan: ProjectPlan, container: Container) -> RoutingOrigin:
    """Return a service's labels as its files have them, which is what edgek goes by."""
    service = plan.source.project.doc["services"][container.service]
    labels = {**service.get("labels", {}), **service.get("deploy", {}).get("labels", {})}
    return RoutingOrigin(labels_of(labels), container, moves=True)


def _dropped_labels(plan: ProjectPlan) -> Iterator[str]:
    """Yield a doubt for each router that runs with a middleware which its files do not name."""
    for container in plan.source.containers:
        written = sections(_origin_in_files(plan, container).settings, "http.routers")
        running = sections(labels_of(container.doc["Config"]["Labels"]), "http.routers")
        for name, router in running.items():
            had, has = (
                {*configuration.items(each.get("middlewares", "").replace("@docker", ""))}
                for each in (router, written.get(name, {}))
            )
            if written and had - has:
                lost = ", ".join(sorted(had - has))
                yield f"The files omit {lost}, which may be a login, from the router {name}."


def _current(every: Sequence[Container]) -> Traefik | None:
    """Return the Traefik that serves the labels, or else the one that last did. Raises Failure."""
    candidates = sorted(filter(is_traefik, every), key=lambda each: each.doc["Created"])
    running = [*filter(None, (configuration.read(c) for c in candidates if c.is_running))]
    if len(running) > 1:
        names = " and ".join(each.container.name for each in running)
        hint = "edgek has one proxy for all routes, so first move them to one Traefik"
        raise Failure(f"{names} both serve Docker's labels", hint)
    stopped = filter(None, map(configuration.read, reversed(candidates)))
    return running[0] if running else next(stopped, None)


def _origins(
    traefik: Traefik, every: Sequence[Container], moving: Collection[str], without: Collection[str]
) -> Iterator[RoutingOrigin]:
    """Yield Traefik's files, and the labels that it reads of these containers."""
    yield RoutingOrigin(traefik.dynamic)
    for each in every:
        labels = labels_of(each.doc["Config"]["Labels"])
        # Once Traefik is stopped, so are the containers that it served.
        if traefik.is_enabled(labels) and (each.is_running or not traefik.container.is_running):
            moves = each.project in moving and each.service not in without and not is_traefik(each)
            yield RoutingOrigin(labels, each, moves)


def _proxy_ports() -> dict[int, int]:
    """Return the host's ports on which edgek's proxy has HTTP and HTTPS, by 80 and 443."""
    from edgek.host.install.grants import refusals  # It loads only on Linux.

    settings = refusals.settings()
    return {port: settings.get(name, port) for port, name in access.SETTINGS.items()}


def _check_proxy(traefik: Container, project: str, group: Collection[str]) -> None:
    """Raise Failure unless edgek's proxy can take over from Traefik as the project moves."""
    if traefik.is_running and traefik.project not in {project, *group}:
        hint = f"docker update --restart=no {traefik.name} && docker stop {traefik.name}"
        if traefik.project:
            hint = messages.command(traefik.project, project)
        message = f"{traefik.name} would keep the ports of its routes, and no longer find it"
        raise Failure(message, f"run: {hint}")
    if packages.locate(packages.HAPROXY) is None:
        install = packages.install_command([packages.HAPROXY])
        raise Failure("its routes need HAProxy, which takes Traefik's place", f"run: {install}")


def _add_certificates(plan: ProjectPlan, traefik: Traefik, routers: Sequence[Router]) -> None:
    """Add the Secrets for the routers' host names to the plan, with what it says of them."""
    secure = (router for router in routers if 443 in access.served_ports(router))
    hosts = {match.host for router in secure for match in router.matches()} - {""}
    if not hosts:
        return
    issuers = list(cluster.every("ClusterIssuer").values())
    outcome = certificates.carry(traefik, hosts, plan.record.namespace, issuers, time.time())
    plan.carried.docs += outcome.secrets
    plan.carried.reminders += outcome.reminders
    plan.notes += (*outcome.notes, *outcome.reminders)
    plan.doubts += outcome.doubts


def doubts_about_undo(
    saved: AdoptionRecord, every: Sequence[Container], namespaces: Collection[str]
) -> Iterator[str]:
    """Warn if a project's Traefik returns while edgek keeps routes outside these namespaces."""
    own = (each for each in every if each.project == saved.project and is_traefik(each))
    if any(each.service in saved.running and _may_read_labels(each) for each in own):
        with suppress(Failure):  # Docker must get the project even if the agent does not answer.
            listed = cluster.get(kinds.find("Ingress").path(""))["items"]
            others = sorted({doc["metadata"]["namespace"] for doc in listed} - {*namespaces})
            if others:
                yield f"The routes of {', '.join(others)} need the ports that Traefik gets back."


def label_routes(moving: Sequence[Container]) -> list[VisitedRoute]:
    """Return the host names and paths of the routers in labels, for the visitor to ask."""
    routing = _routing(moving)
    if routing is None:
        return []
    ports = _proxy_ports()
    return [
        VisitedRoute("https" if port == 443 else "http", "", ports[port], match.host, match.path)
        for router in routing.routers
        for match in router.matches()
        for port in access.served_ports(router)
        if router.origin.moves and match.host
    ]


def comparable(checks: Sequence[Check], moving: Sequence[Container]) -> list[Check]:
    """Return the checks without those on Traefik's ports that only one of the two proxies answers.

    The plan has named those: its dashboard, the routes in its files, and its redirects."""
    replaced = [each for each in moving if is_traefik(each) and _may_read_labels(each)]
    its_ports = {port for each in replaced for _, port in routes.ports(each)}
    routing = _routing(moving)
    return [
        check
        for check in checks
        if check.route.port not in its_ports or (routing and _both_serve(routing, check.route))
    ]


def _may_read_labels(container: Container) -> bool:
    with suppress(Failure):  # Files that have become unreadable must not hold up the way back.
        return configuration.read(container) is not None
    return True


def _routing(moving: Sequence[Container]) -> Routing | None:
    """Return what the Traefik among these containers serves of them, if that is known."""
    with suppress(Failure):
        if traefik := _current(moving):
            projects = {each.project for each in moving}
            return collect(traefik, list(_origins(traefik, moving, projects, ())))
    return None


def _both_serve(routing: Routing, route: VisitedRoute) -> bool:
    """Return whether Traefik and edgek's proxy both give a request to a router in labels."""
    port = 443 if route.scheme == "https" else 80
    if route.port != _proxy_ports()[port]:  # Traefik speaks TLS on every port.
        return False
    entry_points = routing.traefik.entry_points()
    return any(
        router.origin.moves
        and port in access.served_ports(router)
        and not (port == 80 and access.loses_redirect(routing, router))
        and any(match.overlap(Match(route.host, route.path, True)) for match in router.matches())
        and any(
            route.port in entry_points[name].ports
            for name in routing.entry_points(router)
            if name in entry_points
        )
        for router in routing.routers
        if route.host
    )
