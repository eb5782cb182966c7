"""`edgek diff`: what an apply would change, as a unified diff of YAML."""

from __future__ import annotations

import difflib
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

import click

from edgek.cli import options, reading
from edgek.cli.output import formats as output
from edgek.cli.terminal import Verbatim, escape
from edgek.client import kinds
from edgek.client.failure import Failure, from_os_error
from edgek.client.kinds import LAST_APPLIED
from edgek.procedures.manifests.reader import Reader

EXIT_ERROR = 2
_SYSTEM = ("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields")
_COLOURS = {"+": "32", "-": "31", "@": "36"}


@click.command(
    epilog=options.examples("""
edgek diff -f web.yaml
edgek diff -f manifests/ && echo nothing would change
""")
)
@reading.files_option
@reading.values_options
@reading.compose_options
@reading.prune_option
@options.namespace_option
def diff(reader: Reader, namespace: str) -> None:
    """Show what an apply would change. Changes nothing.

    Exit code 0: nothing would change; 1: something would; 2: an error.
    """
    from edgek.client.http import Client
    from edgek.procedures.apply import ask

    with errors_apart():
        response = ask(Client(), reader, namespace, dryRun=True)
    sys.exit(1 if show(changed(response)) else 0)


@contextmanager
def errors_apart() -> Iterator[None]:
    """Give errors exit code 2, as diff(1) does, because 1 means that there are differences."""
    try:
        yield
    except Failure as failure:
        failure.code = EXIT_ERROR
        raise
    except OSError as error:
        trouble = from_os_error(error)
        trouble.code = EXIT_ERROR
        raise trouble from error


def changed(response: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """The items of a dry run, and one for each object that would be pruned."""
    yield from response["items"]
    for it in response["leftovers"]:
        if not it.kept and not it.shared:
            key = dict(zip(("kind", "namespace", "name"), it.key, strict=True))
            yield {**key, "before": it.doc, "after": None}


def show(items: Iterable[dict[str, Any]]) -> bool:
    """Print the differences of a dry run, and return whether there are any."""
    differs = False
    for item in items:
        kind = kinds.find(item["kind"])
        where = f"{item['namespace']}/" if item["namespace"] else ""
        lines = changes(item["before"], item["after"], f"{kind.resource}/{where}{item['name']}")
        differs = differs or bool(lines)
        for line in lines:
            sys.stdout.write(_painted(line) if options.colours() else line)
    return differs


def changes(before: dict[str, Any] | None, after: dict[str, Any] | None, name: str) -> list[str]:
    """The lines of the unified diff, or [] if the objects are equal."""
    if (after or before or {}).get("kind") == "Secret":
        before, after = _masked(before, after, "before"), _masked(after, before, "after")
    old, new = (_lines(before) if before else []), (_lines(after) if after else [])
    return list(difflib.unified_diff(old, new, f"now/{name}", f"then/{name}"))


def _masked(doc: dict[str, Any] | None, other: dict[str, Any] | None, when: str) -> Any:
    """Mask a Secret's values, because diffs end up in logs. Changed keys remain visible."""
    if doc is None:
        return None
    theirs = (other or {}).get("data") or {}
    data = {
        key: "***" if theirs.get(key, value) == value else f"*** ({when})"
        for key, value in (doc.get("data") or {}).items()
    }
    meta = dict(doc["metadata"])
    meta["annotations"] = {
        k: v for k, v in (meta.get("annotations") or {}).items() if k != LAST_APPLIED
    }
    return {**doc, "metadata": meta, "data": data}


def _lines(doc: dict[str, Any]) -> list[str]:
    shown = {k: v for k, v in doc.items() if k != "status"}
    shown["metadata"] = {k: v for k, v in doc["metadata"].items() if k not in _SYSTEM}
    return output.yaml_text(_sorted(shown)).splitlines(keepends=True)


def _sorted(value: Any) -> Any:
    if isinstance(value, dict):
        return {k: _sorted(v) for k, v in sorted(value.items())}
    return [_sorted(v) for v in value] if isinstance(value, list) else value


def _painted(line: str) -> str:
    colour = _COLOURS.get(line[:1])
    return Verbatim(f"\033[{colour}m{escape(line[:-1])}\033[0m\n") if colour else line
