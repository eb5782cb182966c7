"""`edgek wait`: waits for a condition, a value, a creation, a deletion, or until settled."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

import click

from edgek.cli import options, reading
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target, namespace_flag
from edgek.client.watching import Deadline, condition_is, timed_out, until
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.manifests.selection import Chosen, chosen

Test = Callable[[dict[str, Any] | None], bool]
# A Job that has one of these conditions never gets the other.
_OTHER_END = {"complete": "Failed", "failed": "Complete"}


@click.command(
    epilog=options.examples("""
edgek wait --settled                            everything
edgek wait --settled deploy/web --timeout 2m    one object
edgek wait --for condition=Ready pod/web
edgek wait --for delete pod/web
edgek wait --for condition=Available -f web/
edgek wait --for jsonpath='{.status.phase}'=Running pod -l app=web
""")
)
@options.objects_argument("[KIND [NAME...] | KIND/NAME...]")
@click.option("--settled", is_flag=True, help="Wait until the named objects, or all, settle.")
@click.option(
    "--fail-fast", is_flag=True, help="With --settled, exit with 3 as soon as one is Unsettled."
)
@click.option(
    "--for",
    "what",
    metavar="WHAT",
    default="",
    help="condition=NAME[=VALUE], jsonpath={PATH}[=VALUE], create or delete.",
)
@reading.files_option
@options.namespace_option
@options.all_namespaces_option
@options.selector_option
@click.option("--all", is_flag=True, help="All objects of the kind (the default without a name).")
@options.timeout_option("5m")
def wait(
    args: tuple[str, ...],
    settled: bool,
    fail_fast: bool,
    what: str,
    reader: Reader,
    namespace: str,
    everywhere: bool,
    selector: str,
    all: bool,
    timeout_s: float,
) -> None:
    """Wait until objects reach a state. The exit code is 1 after the timeout.

    A wait for a Job to complete also ends with 1, at once, when the Job has failed.

    With --settled, a terminal shows what is waited for. Warnings are printed, but do not fail it.
    """
    if settled == bool(what):
        raise Failure("specify what to wait for", "give either --settled or --for condition=Ready")
    if fail_fast and not settled:
        raise Failure("--fail-fast needs --settled")
    client = Client()
    wanted: list[Chosen] = []
    if args or reader.files or what:
        wanted = chosen(
            client,
            args,
            reader,
            namespace,
            selector=selector,
            everything=True,
            everywhere=everywhere,
        )
    if settled:
        from edgek.client.settling import wait_settled

        if (args or reader.files) and not wanted:
            raise Failure(
                "no such objects", "without names, edgek wait --settled waits for everything"
            )
        paths = [target.kind.path(where, target.name) for target, where in wanted]
        missing = [path for path in paths if not client.exists(path)]
        keys = {(target.kind.name, where, target.name) for target, where in wanted}

        def look_again() -> None:  # The manifests folder may have created it by now.
            for path in missing:
                Client().get(path)

        warnings = wait_settled(
            client, Terminal(), timeout_s, keys or None, look_again, fail_fast=fail_fast
        )
        output.write("Settled\n")
        sys.stderr.writelines(f"{line}\n" for line in warnings)
        return
    _wait_for(client, wanted, what, Deadline(timeout_s))


def _wait_for(client: Client, wanted: list[Chosen], what: str, deadline: Deadline) -> None:
    test = parse(what)
    if not wanted and what != "delete":
        raise Failure("no such objects", "check the kind, the namespace and the labels")
    for target, where in wanted:
        ever = what in ("delete", "create")
        if not until(
            client, target.kind, where, target.name, _existing(test, target, ever), deadline
        ):
            raise timed_out(f"{what} of {target}", target.at(where))
        output.write(f"{target} {'deleted' if what == 'delete' else 'condition met'}\n")


def _existing(test: Test, target: Target, ever: bool) -> Test:
    """Fail if the object is missing at the start, unless waiting for its creation or deletion."""
    first = True

    def look(doc: dict[str, Any] | None) -> bool:
        nonlocal first
        if first and doc is None and not ever:
            raise Failure(f"{target} not found", reason="NotFound")
        first = False
        return test(doc)

    return look


def parse(what: str) -> Test:
    """Raises Failure."""
    if what == "delete":
        return lambda doc: doc is None
    if what == "create":
        return lambda doc: doc is not None
    kind, _, rest = what.partition("=")
    if kind == "condition" and rest:
        name, _, value = rest.partition("=")
        return lambda doc: _has_condition(doc, name, value or "True")
    if kind == "jsonpath" and rest:
        return _path_test(rest)
    raise Failure(
        f"cannot wait for {what!r}", "condition=NAME, jsonpath={PATH}=VALUE, create or delete"
    )


def _has_condition(doc: dict[str, Any] | None, name: str, value: str) -> bool:
    """Raises Failure for a Job that has ended in the other way."""
    other = _OTHER_END.get(name.lower()) if value.lower() == "true" else None
    if doc and other and doc.get("kind") == "Job" and condition_is(doc, other):
        at = f"job/{doc['metadata']['name']}{namespace_flag(doc['metadata']['namespace'])}"
        ended = "has failed" if other == "Failed" else "has succeeded"
        raise Failure(f"{at} {ended}, so the condition will not be met", f"see: edgek why {at}")
    return condition_is(doc, name, value)


def _path_test(text: str) -> Test:
    from edgek.util import jsonpath

    end = text.rfind("}")
    path, _, value = text[: end + 1], text[end + 1 : end + 2], text[end + 2 :]
    if end < 0:
        path, _, value = text.partition("=")
    try:
        steps = jsonpath.parse(path)
    except jsonpath.PathError as error:
        raise Failure(str(error)) from error

    def test(doc: dict[str, Any] | None) -> bool:
        found = jsonpath.follow(steps, doc) if doc is not None else []
        return any(jsonpath.text_of(v) == value for v in found) if value else bool(found)

    return test
