"""Parses the objects on a command line: `pods`, `pod web db`, `pod/web svc/db`, `deploy,svc
web`."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.kinds import Kind


class Target:
    """A kind and a name, or "" for all its objects. `namespace` is set if it came from a file."""

    __slots__ = ("kind", "name", "namespace")

    def __init__(self, kind: Kind, name: str = "", namespace: str = "") -> None:
        self.kind = kind
        self.name = name
        self.namespace = namespace

    def __str__(self) -> str:
        return f"{self.kind.resource}/{self.name}"

    def at(self, namespace: str) -> str:
        """The object as a command takes it, such as "deployment.apps/web -n shop"."""
        return f"{self}{namespace_flag(namespace if self.kind.namespaced else '')}"


def namespace_flag(namespace: str) -> str:
    return "" if namespace in ("", "default") else f" -n {namespace}"


def parse(args: Sequence[str]) -> list[Target]:
    """Raises Failure if there are no arguments, or if they mix the two forms."""
    if not args:
        raise Failure("specify which objects", "for example: pods, pod web, or deploy/web svc/web")
    slashed = [word for word in args if "/" in word]
    if slashed:
        if len(slashed) != len(args):
            raise Failure("use either KIND NAME... or KIND/NAME..., not both")
        return [_slashed(word) for word in args]
    found = _kinds(args[0])
    names = args[1:]
    if not names:
        return [Target(kind) for kind in found]
    return [Target(kind, name) for kind in found for name in names]


def named(args: Sequence[str]) -> list[Target]:
    """As `parse`; raises Failure when a name is missing."""
    targets = parse(args)
    for target in targets:
        if not target.name:
            raise Failure(f"specify which {target.kind.singular}", f"{target.kind.singular}/NAME")
    return targets


def one(args: Sequence[str]) -> Target:
    """Exactly one object."""
    targets = named(args)
    if len(targets) != 1:
        raise Failure("specify exactly one object")
    return targets[0]


def _slashed(word: str) -> Target:
    kind, _, name = word.partition("/")
    if not kind or not name or "/" in name:
        raise Failure(f"expected KIND/NAME, got {word}")
    return Target(kinds.find(kind), name)


def _kinds(word: str) -> list[Kind]:
    found: list[Kind] = []
    for name in filter(None, word.split(",")):
        found += [k for k in kinds.served() if k.in_all] if name == "all" else [kinds.find(name)]
    return found
