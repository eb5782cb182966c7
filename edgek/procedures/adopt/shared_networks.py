"""Finds the projects that must move together. Pure.

A container in Docker and a pod cannot reach each other by name. So projects that share a network
form a group, which stops and starts as one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from edgek.procedures.adopt.traefik import configuration
from edgek.procedures.docker.docker import Container

Ties = Mapping[str, Collection[str]]  # by project; those that have a tie in common move together


def ties(every: Sequence[Container]) -> dict[str, set[str]]:
    """Return what ties each of Docker's projects to others, as in "the network proxy"."""
    found: dict[str, set[str]] = {}
    is_behind_traefik = any(map(configuration.is_traefik, every))
    for container in every:
        if container.project:
            networks = (f"the network {name}" for name in container.networks)
            found.setdefault(container.project, set()).update(networks)
            if is_behind_traefik and configuration.has_part(container):
                found[container.project].add("Traefik")
    return found


def split(projects: Collection[str], tied: Ties) -> list[list[str]]:
    """Divide projects into sorted groups. A chain of ties makes one group."""
    groups: list[list[str]] = []
    for project in projects:
        own = set(tied.get(project, ()))
        joined = [g for g in groups if any(own.intersection(tied.get(p, ())) for p in g)]
        groups = [group for group in groups if group not in joined]
        groups.append(sorted([project, *(member for group in joined for member in group)]))
    return sorted(groups)


def shared(group: Collection[str], tied: Ties) -> str:
    """Name the ties that the projects of a group have in common."""
    names = [name for project in group for name in tied.get(project, ())]
    return " and ".join(sorted({name for name in names if names.count(name) > 1}))


def neighbours(group: Collection[str], every: Sequence[Container]) -> list[Container]:
    """Return the containers outside a group that are in one of its networks."""
    networks = {name for each in every if each.project in group for name in each.networks}
    return [each for each in every if each.project not in group and networks & each.networks]


def choose(named: Collection[str], movable: Collection[str], tied: Ties) -> list[list[str]]:
    """Return the groups of the named projects, with each movable project that is tied to them."""
    every = split({*named, *movable}, tied)
    return [group for group in every if any(project in named for project in group)]


def describe(group: Collection[str], staying: Sequence[Container], tied: Ties) -> Iterator[str]:
    """Yield what the plan says of a group, and of its neighbours that do not move."""
    names = ", ".join(group)
    if len(group) > 1:
        yield f"{names} move together, because they share {shared(group, tied)}.\n"
    if staying:
        others = ", ".join(each.name for each in staying)
        yield (
            f"Warning: {others} will not move with {names}. They will reach each other only at "
            "published ports, not by name, and a proxy loses the routes between them.\n"
        )
