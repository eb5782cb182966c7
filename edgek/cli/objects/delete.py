"""`edgek delete`: deletes objects by name, label or file, and waits until they are gone."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

import click

from edgek.api.document import Doc
from edgek.api.meta import ObjectKey
from edgek.cli import options, reading
from edgek.cli.console import Terminal
from edgek.cli.objects import ending
from edgek.cli.output import formats as output
from edgek.client import caller, kinds, pods
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.client.watching import Deadline, across_restart, timed_out, until
from edgek.procedures import unsent_results
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.manifests.selection import Chosen, chosen
from edgek.projects.membership import SERVICE, USED_BY_PODS, compose_project

_CASCADE = {"background": "Background", "foreground": "Foreground", "orphan": "Orphan"}
_PROTECTED = ("persistentvolumeclaims", "persistentvolumes")  # They stay while they are in use.
_SILENT_S = 2.0  # how long to wait for one of those before saying why


@click.command(
    epilog=options.examples("""
edgek delete pod web-7d4b9-x2x1a
edgek delete deploy/web svc/web
edgek delete pods -l app=web
edgek delete -f web.yaml            the objects in the file
edgek delete -f compose.yaml        a Compose project, but not its data
edgek delete ns staging             a namespace and everything in it
""")
)
@options.objects_argument("[KIND [NAME...] | KIND/NAME...]")
@reading.files_option
@reading.values_options
@reading.compose_options
@options.namespace_option
@options.all_namespaces_option
@options.selector_option
@options.all_option
@click.option(
    "--grace-period",
    type=click.IntRange(min=0),
    metavar="SECONDS",
    help="How long a pod may take to stop.  [default: the pod's own setting]",
)
@click.option("--now", is_flag=True, help="The same as --grace-period 1.")
@click.option("--force", is_flag=True, help="Kill at once, and give up results that wait.")
@click.option(
    "--cascade",
    type=click.Choice(list(_CASCADE)),
    default="background",
    show_default=True,
    help="How to treat the objects that it owns.",
)
@click.option("--wait/--no-wait", default=True, show_default=True, help="Wait for the deletion.")
@click.option("--ignore-not-found", is_flag=True, help="Do not fail if an object does not exist.")
@click.option("--dry-run", is_flag=True, help="Only show what would be deleted.")
@options.timeout_option("5m")
def delete(
    args: tuple[str, ...],
    reader: Reader,
    namespace: str,
    everywhere: bool,
    selector: str,
    everything: bool,
    grace_period: int | None,
    now: bool,
    force: bool,
    cascade: str,
    wait: bool,
    ignore_not_found: bool,
    dry_run: bool,
    timeout_s: float,
) -> None:
    """Delete objects, and wait until they are gone.

    For a Compose project, it also waits until no restore or rollback writes the data. It only warns
    of the project's containers on an unreachable host, which stop when that host is back.
    A Job's pod first sends its results.
    """
    client = Client()
    wanted = chosen(
        client,
        args,
        reader,
        namespace,
        selector=selector,
        everything=everything,
        everywhere=everywhere,
        deleting=True,
    )
    if not force:
        keys = [ObjectKey(target.kind.name, where, target.name) for target, where in wanted]
        unsent_results.confirm_loss(
            client, Terminal(), keys, lambda _: caller.current.again("--force"), dry_run=dry_run
        )
    body: dict[str, Any] = {"propagationPolicy": _CASCADE[cascade]}
    grace_period = 0 if force else 1 if now else grace_period
    if grace_period is not None:
        body["gracePeriodSeconds"] = grace_period
    if dry_run:
        body["dryRun"] = ["All"]
    in_order: Iterable[Chosen] = wanted
    if reader.files and wait and not dry_run and cascade != "orphan":
        in_order = _in_deletion_order(client, wanted, reader.namespaces, timeout_s)
    going, missing = [], []
    for target, where in in_order:
        if reader.files and target.kind.name == "Deployment":
            with suppress(Failure):  # The user may lack the right to read it.
                warn_of_pull(client, client.get(target.kind.path(where, target.name)))
        try:
            uid = _delete(client, target, where, body)
        except Failure as failure:  # A missing object does not stop the other deletions.
            if failure.reason != "NotFound":
                raise
            missing.append(failure.message)
            continue
        output.write(f"{target} {'would be deleted' if dry_run else 'deleted'}\n")
        going.append((target, where, uid))
    if not wanted:
        output.write("nothing to delete\n")
    if wait and not dry_run:
        _wait_gone(client, going, timeout_s)
    if missing and not ignore_not_found:
        raise Failure("\n".join(missing), reason="NotFound")


def _in_deletion_order(
    client: Client, wanted: list[Chosen], names: Sequence[str], timeout_s: float
) -> Iterator[Chosen]:
    """Yield each object when it is time to delete it. Raises Failure.

    `names` are the Compose projects among them. What a project's pods use comes after they have
    ended and its files are closed."""
    deleted = {name: pods.labelled(client, name, SERVICE) for name in names}
    last = [(it, where) for it, where in wanted if where in names and it.kind.name in USED_BY_PODS]
    yield from (each for each in wanted if each not in last)
    deadline = Deadline(timeout_s)
    for name in names:
        try:
            ending.wait_for_deleted(client, name, deleted[name], deadline)
        except Failure as failure:
            if failure.reason != ending.HOST_AWAY:
                raise
            # Scripts delete a lost host's project to apply it elsewhere.
            output.warn(failure.message)
    yield from last
    for name in names:
        ending.wait_for_data(client, name, deadline)


def delete_all(client: Client, docs: Sequence[Doc], *, dry_run: bool = False) -> None:
    """Request the deletion of the objects. One that is gone is no error. Raises Failure."""
    body = {"propagationPolicy": "Background", "dryRun": ["All"] if dry_run else []}
    for doc in docs:
        meta = doc["metadata"]
        with tolerating("NotFound"):
            _delete(client, Target(kinds.find(doc["kind"]), meta["name"]), meta["namespace"], body)


def warn_of_pull(client: Client, doc: Doc) -> None:
    """Warn if a Compose service's digests go with it, because its project has no history."""
    namespace = doc["metadata"]["namespace"]
    target = Target(kinds.find(doc["kind"]), doc["metadata"]["name"])
    history = f"/apis/edgek.dev/v1/namespaces/{namespace}/projecthistories/history"
    for each in doc["spec"]["template"]["spec"]["containers"]:
        pulls = each.get("imagePullPolicy") == "Always" and "@" not in each["image"]
        if pulls and compose_project(doc) and not client.exists(history):
            output.warn(
                f"{target}: the next apply pulls {each['image']}, and starts even a newer or "
                "failed image on the data, with no rollback; to avoid that, first remove "
                f"`pull_policy: always`, and later update with `edgek update -n {namespace}`"
            )


def _delete(client: Client, target: Target, namespace: str, body: dict[str, Any]) -> str:
    """Request the deletion, and return the object's uid."""
    path = target.kind.path(namespace, target.name)
    done = client.request("DELETE", path, json.dumps(body).encode()).json()
    details, meta = done.get("details") or {}, done.get("metadata") or {}
    return str(details.get("uid") or meta.get("uid") or "")


def _wait_gone(client: Client, going: list[tuple[Target, str, str]], timeout_s: float) -> None:
    deadline = Deadline(timeout_s)
    for target, namespace, uid in going:

        def gone(doc: dict[str, Any] | None, uid: str = uid) -> bool:
            return doc is None or doc["metadata"].get("uid") != uid

        if target.kind.plural in _PROTECTED:
            soon = Deadline(min(_SILENT_S, timeout_s or _SILENT_S))
            wait = partial(until, client, target.kind, namespace, target.name, gone, soon)
            if across_restart(wait, deadline):
                continue
            _say_why(client, target, namespace)
        if not until(client, target.kind, namespace, target.name, gone, deadline):
            raise timed_out(f"{target} to be deleted", target.at(namespace))


def _say_why(client: Client, target: Target, namespace: str) -> None:
    from edgek.cli.inspect.why import explain

    with tolerating("NotFound"):
        sys.stderr.write(f"{explain(client, target, namespace)[0]}\n")
