"""Shell completion of kinds and object names. It offers no names if no agent answers."""

from __future__ import annotations

import click

from edgek.client import kinds
from edgek.client.failure import Failure

NAMES_MAX = 200


def objects(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """For KIND NAME... and KIND/NAME."""
    typed = tuple(ctx.params.get(str(param.name)) or ())
    kind, slash, start = incomplete.partition("/")
    if slash:
        return [f"{kind}/{name}" for name in _names(ctx, kind) if name.startswith(start)]
    if typed and "/" not in typed[0]:
        return [name for name in _names(ctx, typed[0]) if name.startswith(incomplete)]
    try:
        known = kinds.served()
    except Failure:
        known = kinds.COMMON
    return [name for k in known for name in (k.plural, *k.short) if name.startswith(incomplete)]


def fields(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """For KIND.FIELD...: the next field."""
    from edgek.api.schema.explain import below

    before, dot, start = incomplete.rpartition(".")
    if not dot:
        return [k.singular for k in kinds.compiled_in() if k.singular.startswith(incomplete)]
    return [f"{before}.{name}" for name in below(before) if name.startswith(start)]


def pods(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    if ctx.params.get(str(param.name)):
        return []
    if "/" in incomplete:
        return objects(ctx, param, incomplete)
    return [name for name in _names(ctx, "pods") if name.startswith(incomplete)]


def jobs(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    names = (f"job/{name}" for name in _names(ctx, "jobs"))
    return [name for name in names if name.startswith(incomplete)]


def nodes(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in _names(ctx, "nodes") if name.startswith(incomplete)]


def namespaces(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    return [name for name in _names(ctx, "namespaces") if name.startswith(incomplete)]


def _names(ctx: click.Context, word: str) -> list[str]:
    from edgek.client.http import Client

    try:
        kind = kinds.find(word)
        namespace = str(ctx.params.get("namespace") or "default")
        found = Client().get(kind.path(namespace) + f"?limit={NAMES_MAX}")
    except Failure:
        return []
    return [doc["metadata"]["name"] for doc in found["items"]]
