"""`edgek set`: changes the image, the variables or the resources of containers."""

from __future__ import annotations

import glob
import re
from collections.abc import Callable, Sequence
from copy import deepcopy
from fnmatch import fnmatchcase
from typing import Any

import click

from edgek.api.document import Doc
from edgek.cli import options, reading
from edgek.cli.objects.label import split
from edgek.cli.objects.updating import update_all
from edgek.cli.output import formats as output
from edgek.client import pods, targets
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.manifests.selection import chosen

_GROUPS = ("initContainers", "containers")


@click.group(
    "set",
    epilog=options.examples("""
edgek set image deploy/web app=localhost/web:2
edgek set env deploy/web LEVEL=debug
edgek rollout status deploy/web
"""),
)
def set_() -> None:
    """Change the containers of workloads and pods."""


_options = options.stacked(
    reading.files_option,
    options.namespace_option,
    options.selector_option,
    options.all_option,
    options.change_options,
)


_containers_option = click.option(
    "-c",
    "--containers",
    "pattern",
    metavar="NAME",
    default="*",
    show_default=True,
    help="Only these containers. * stands for any text.",
)


@set_.command(
    epilog=options.examples("""
edgek set image deploy/web app=localhost/web:2
edgek set image deploy --all '*=localhost/web:2'      every container of every deployment
""")
)
@options.objects_argument("KIND NAME | KIND/NAME CONTAINER=IMAGE...")
@_options
def image(args: tuple[str, ...], **how: Any) -> None:
    """Change the image of containers. A Deployment then starts a rollout."""
    wanted = dict(word.split("=", 1) for word in args if "=" in word)
    if not wanted:
        raise Failure("specify the image", "give CONTAINER=IMAGE, or '*=IMAGE' for all containers")

    def change(container: Doc) -> None:
        container["image"] = wanted.get(container["name"], wanted.get("*"))

    patterns = [name if name == "*" else glob.escape(name) for name in wanted]
    _change([word for word in args if "=" not in word], patterns, change, "image", **how)


@set_.command(
    epilog=options.examples("""
edgek set env deploy/web LEVEL=debug OLD-       set one variable, and remove another
edgek set env deploy/web --from secret/db --prefix DB_
""")
)
@options.objects_argument("KIND NAME | KIND/NAME KEY=VALUE... KEY-...")
@_options
@_containers_option
@click.option("-e", "--env", "more", metavar="KEY=VALUE", multiple=True, help="Set this variable.")
@click.option(
    "--from", "source", metavar="KIND/NAME", help="Refer to a ConfigMap's or Secret's keys."
)
@click.option("--keys", metavar="KEY,...", multiple=True, help="Only these keys of --from.")
@click.option(
    "--prefix", metavar="TEXT", default="", help="Put this before the names that are set."
)
def env(
    args: tuple[str, ...],
    pattern: str,
    more: tuple[str, ...],
    source: str | None,
    keys: tuple[str, ...],
    prefix: str,
    **how: Any,
) -> None:
    """Set or remove variables of containers. `edgek describe` shows them."""
    named, words = split(args)
    wanted, removed = dict[str, Doc](), set[str]()
    for word in (*more, *words):
        name, equals, value = word.partition("=")
        if equals and name:
            wanted[prefix + name] = {"value": value} if value else {}
        elif not equals and name[1:].endswith("-"):
            removed.add(name[:-1])
        else:
            raise Failure(f"expected KEY=VALUE or KEY-, got {word}")
    if keys and not source:
        raise Failure("--keys needs --from")
    if source:
        wanted |= _references(source, _items(keys), prefix, how["namespace"])
    if not wanted and not removed:
        raise Failure("specify which variables", "KEY=VALUE sets one, and KEY- removes one")
    if both := removed & wanted.keys():
        raise Failure(f"{min(both)} cannot be both set and removed")

    def change(container: Doc) -> None:
        old = [it for it in container.get("env", ()) if it["name"] not in removed]
        new = {name: {"name": name, **rest} for name, rest in wanted.items()}
        kept = [new.get(it["name"], it) for it in old]  # in place, since $(NAME) depends on order
        if (
            variables := kept + [it for it in new.values() if it not in kept]
        ) or "env" in container:
            container["env"] = variables

    _change(named, [pattern], change, "env", **how)


def _references(source: str, keys: list[str], prefix: str, namespace: str) -> dict[str, Doc]:
    """A variable for each key, named as kubectl names it. No value is copied."""
    target = targets.one([source])
    field = {"ConfigMap": "configMapKeyRef", "Secret": "secretKeyRef"}.get(target.kind.name)
    if field is None:
        raise Failure(f"--from takes a ConfigMap or a Secret, got {target}")
    data = Client().get(target.kind.path(namespace, target.name)).get("data") or {}
    found: dict[str, Doc] = {}
    for key in sorted({*(keys or data)}):
        name = prefix + re.sub(r"\W", "_", key).upper()
        if key not in data:
            raise Failure(f"{target} has no key {key}", f"it has {', '.join(data) or 'none'}")
        if name in found:
            raise Failure(f"two keys of {target} would be named {name}", "choose with --keys")
        found[name] = {"valueFrom": {field: {"name": target.name, "key": key}}}
    return found


@set_.command(
    epilog=options.examples("""
edgek set resources deploy/web --requests cpu=100m,memory=64Mi --limits memory=256Mi
edgek set resources deploy/web -c app --limits cpu=1
""")
)
@options.objects_argument("KIND NAME | KIND/NAME")
@_options
@_containers_option
@click.option("--requests", metavar="NAME=AMOUNT,...", multiple=True, help="What is reserved.")
@click.option("--limits", metavar="NAME=AMOUNT,...", multiple=True, help="What may be used.")
def resources(args: tuple[str, ...], pattern: str, **how: Any) -> None:
    """Change the requests and limits of containers."""
    wanted = [(part, item) for part in ("requests", "limits") for item in _items(how.pop(part))]
    if not wanted:
        raise Failure("specify --requests or --limits", "for example: --limits memory=256Mi")

    def change(container: Doc) -> None:
        for part, item in wanted:
            name, _, amount = item.partition("=")
            if not name or not amount:
                raise Failure(f"--{part}: expected NAME=AMOUNT, got {item}")
            container.setdefault("resources", {}).setdefault(part, {})[name] = amount

    _change(args, [pattern], change, "resource requirements", **how)


def _items(lists: Sequence[str]) -> list[str]:
    return [item for text in lists for item in text.split(",")]


def _containers(doc: Doc, patterns: Sequence[str]) -> list[Doc]:
    """Those that match a pattern. Raises Failure for a pattern that matches none."""
    pod = pods.pod_spec(doc)[1]
    every = {it["name"]: it for group in _GROUPS for it in pod.get(group, ())}
    for pattern in patterns:
        if not any(fnmatchcase(name, pattern) for name in every):
            about = output.resource_name(doc)
            raise Failure(f"{about} has no container {pattern}", f"it has {', '.join(every)}")
    return [it for name, it in every.items() if any(fnmatchcase(name, p) for p in patterns)]


def _change(
    named: Sequence[str],
    patterns: Sequence[str],
    change: Callable[[Doc], None],
    what: str,
    *,
    reader: Reader,
    namespace: str,
    selector: str,
    everything: bool,
    **how: Any,
) -> None:
    def patch_of(doc: Doc) -> Doc:
        new = deepcopy(doc)
        for container in _containers(new, patterns):
            change(container)
        path, pod = pods.pod_spec(new)
        patch = {group: pod[group] for group in _GROUPS if group in pod}
        for key in reversed(path):
            patch = {key: patch}
        return patch if new != doc else {}

    client, found = Client(), []
    for target, where in chosen(
        client, named, reader, namespace, selector=selector, everything=everything
    ):
        doc = client.get(target.kind.path(where, target.name))
        if pods.pod_spec(doc)[1].get("containers"):
            found.append(((target, where), doc))
        elif not reader.files:  # Files may also describe objects of other kinds.
            raise Failure(f"{target} has no containers")
    update_all(client, found, patch_of, f"{what} updated", **how)
