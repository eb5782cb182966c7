"""`edgek taint`: KEY[=VALUE]:EFFECT adds a taint to nodes, and KEY[:EFFECT]- removes it."""

from __future__ import annotations

import re
from typing import Any

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.objects.updating import update_all
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.manifests.selection import chosen

_EFFECTS = ("NoSchedule", "PreferNoSchedule", "NoExecute")
_TAINT = re.compile(
    rf"(?P<key>[^=:]+)(?:=(?P<value>[^=:]*))?(?::(?P<effect>{'|'.join(_EFFECTS)}))?"
)


@click.command(
    epilog=options.examples("""
edgek taint node attic gpu=yes:NoSchedule     only pods that tolerate it are placed there
edgek taint node attic gpu:NoSchedule-        remove it
edgek taint nodes --all gpu-                  remove the key, whatever its effect
""")
)
@options.objects_argument("node NAME... KEY[=VALUE]:EFFECT... KEY[:EFFECT]-...")
@options.selector_option
@click.option("--all", "everything", is_flag=True, help="All nodes.")
@click.option("--overwrite", is_flag=True, help="Allow changing existing taints.")
@options.change_options
def taint(
    args: tuple[str, ...], selector: str, everything: bool, overwrite: bool, **how: Any
) -> None:
    """Add or remove taints of nodes. NoExecute also evicts the pods that do not tolerate it."""
    at = next((n for n, word in enumerate(args) if re.search("[=:]|-$", word)), len(args))
    added = [_parse(word) for word in args[at:] if not word.endswith("-")]
    removed = [_parse(word) for word in args[at:] if word.endswith("-")]
    if not added and not removed:
        raise Failure("specify which taints", "KEY=VALUE:NoSchedule adds one, KEY- removes it")
    for n, new in enumerate(added):
        if any(_names(other, new) for other in (*added[:n], *removed)):
            raise Failure(f"the taint {new['key']} is given twice")

    def patch_of(node: Doc) -> Doc:
        old, about = node.get("spec", {}).get("taints", []), f"node/{node['metadata']['name']}"
        for given in (*removed, *added):
            is_there = any(_names(given, it) for it in old)
            if given in removed and not is_there and not (selector or everything):
                raise Failure(f"{about} has no such taint: {':'.join(given.values())}")
            if given in added and is_there and not overwrite:
                raise Failure(f"{about} already has the taint {given['key']}", "add --overwrite")
        new = added + [it for it in old if not any(_names(g, it) for g in (*removed, *added))]
        return {"spec": {"taints": new}} if new != old else {}

    client = Client()
    found = chosen(client, args[:at], None, "", selector=selector, everything=everything)
    if others := [target for target, _ in found if target.kind.name != "Node"]:
        raise Failure(f"expected a node, got {others[0]}")
    nodes = [(it, client.get(it[0].kind.path(name=it[0].name))) for it in found]
    done = "modified" if overwrite or (added and removed) else "tainted" if added else "untainted"
    update_all(client, nodes, patch_of, done, **how)


def _parse(word: str) -> Doc:
    found = _TAINT.fullmatch(word.removesuffix("-"))
    if found is None or not (found["effect"] or word.endswith("-")):
        hint = f"the effects are {', '.join(_EFFECTS)}"
        raise Failure(f"expected KEY[=VALUE]:EFFECT or KEY[:EFFECT]-, got {word}", hint)
    return {field: text for field, text in found.groupdict().items() if text}


def _names(given: Doc, taint: Doc) -> bool:
    return given["key"] == taint["key"] and given.get("effect") in (None, taint["effect"])
