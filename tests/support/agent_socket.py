"""Asks a real host's agent over its Unix socket, from the test's own process.

A light host has its socket in `Node.socket`, and a rig in `Rig.path(SOCKET_DEFAULT)`. The functions
raise the client's `Failure` if no agent answers, or if it answers with an error.
"""

import argparse
from contextlib import closing
from functools import cache
from pathlib import Path
from urllib.parse import urlencode

from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client

GET = argparse.ArgumentParser(prog="get", add_help=False, allow_abbrev=False, exit_on_error=False)
GET.add_argument("objects", nargs="+")
GET.add_argument("-n", "--namespace", default="default")
GET.add_argument("-A", "--all-namespaces", action="store_true")
GET.add_argument("-l", "--selector", default="")
GET.add_argument("--field-selector", default="")

all_kinds = cache(kinds.compiled_in)


def ask(socket: Path, path: str) -> dict:
    """Return the document at this path of the API."""
    with closing(Client(str(socket))) as client:
        return client.get(path)


def get(socket: Path, *words: str) -> dict:
    """Return what `edgek get WORDS -o json` prints. It knows only the options of `GET`."""
    options = GET.parse_intermixed_args(words)
    selectors = {"labelSelector": options.selector, "fieldSelector": options.field_selector}
    query = urlencode({key: value for key, value in selectors.items() if value})
    wanted = targets(options.objects)
    found = []
    for kind, name in wanted:
        if name:
            found.append(ask(socket, kind.path(options.namespace, name)))
        else:
            path = kind.path("" if options.all_namespaces else options.namespace)
            head = {"apiVersion": kind.api_version, "kind": kind.name}
            found += [head | each for each in ask(socket, f"{path}?{query}".rstrip("?"))["items"]]
    for each in found:
        each["metadata"].pop("managedFields", None)
    if len(wanted) == 1 and wanted[0][1]:
        return found[0]
    return {"apiVersion": "v1", "kind": "List", "metadata": {}, "items": found}


def targets(words: list[str]) -> list[tuple[kinds.Kind, str]]:
    """Return each kind with a name, which is empty for all of its objects."""
    if "/" in words[0]:
        pairs = [word.split("/") for word in words]
    else:
        pairs = [(kind, name) for kind in words[0].split(",") for name in words[1:] or [""]]
    return [(kind_named(kind), name) for kind, name in pairs]


def kind_named(word: str) -> kinds.Kind:
    for known in (lambda: kinds.COMMON, all_kinds):  # The latter are slow to import.
        for kind in known():
            if kind.matches(word):
                return kind
    raise Failure(f"no kind is named {word}")
