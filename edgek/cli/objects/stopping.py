"""`edgek stop` and `edgek start`: scale workloads to zero, and back to what they had.

The earlier number is an annotation, which is written in the same request and which the agent
does not act on. The dashboard's `views/project-actions.js` sends the same requests.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from typing import Any

import click

from edgek.cli import options
from edgek.cli.client import complete, kinds, pods
from edgek.cli.client.http import Client
from edgek.cli.client.selection import chosen
from edgek.cli.client.targets import Target
from edgek.cli.client.watching import Deadline, timed_out, until
from edgek.cli.failure import Failure
from edgek.cli.output import formats as output
from edgek.document import Doc

STOPPED = "edgek.dev/replicas-before-stop"
DEPENDS_ON = "edgek.dev/depends-on"  # as in `api/podspec/options.py`, which is slow to import
_KINDS = "deployments,statefulsets,jobs"


def _choice(command: Any) -> Any:
    for option in (
        options.all_option,
        options.selector_option,
        options.namespace_option,
        options.files_option,
        click.argument(
            "args",
            metavar="[KIND NAME... | KIND/NAME...]",
            nargs=-1,
            shell_complete=complete.objects,
        ),
    ):
        command = option(command)
    return command


@click.command(
    epilog=options.examples("""
edgek stop -n blog deploy/web
edgek stop -n blog --all            a whole Compose project
edgek stop -f compose.yaml
""")
)
@_choice
@options.timeout_option("5m")
def stop(timeout_s: float, **opts: Any) -> None:
    """Scale workloads to zero, and wait until their pods have ended. Jobs are suspended.

    They stay stopped through reboots, and keep their data. `edgek start` undoes it.
    """
    client, deadline = Client(), Deadline(timeout_s)
    found = [(target, doc) for target, doc in _asked(client, **opts) if not _has_ended(doc)]
    for target, doc in found:
        if not _is_stopped(doc):
            spec = {"suspend": True} if target.kind.name == "Job" else {"replicas": 0}
            _patch(client, target, spec, str(doc["spec"].get("replicas", 1)))
    for target, _ in found:
        where = target.namespace
        while left := [pod for pod in pods.of(client, where, target) if not _has_ended(pod)]:
            name = left[0]["metadata"]["name"]
            if not until(client, kinds.find("pods"), where, name, _has_ended, deadline):
                failure = timed_out(f"pod/{name} to end")
                failure.hint = f"find out why: edgek why pod/{name} -n {where}"
                raise failure
        output.write(f"{target} stopped\n")


@click.command(
    epilog=options.examples("""
edgek start -n blog deploy/web      also starts the services that it depends on
edgek start -n blog --all
""")
)
@_choice
def start(**opts: Any) -> None:
    """Give stopped workloads the number of replicas that they had, and run exited services again.

    One that was scaled to zero in another way is started only if you name it, with one replica.
    """
    client = Client()
    by_name = not (opts["everything"] or opts["selector"] or opts["files"])
    found = _asked(client, **opts)
    named = {doc["metadata"]["uid"] for _, doc in found if by_name}
    for target, doc in _with_dependencies(client, found, set()):
        if _is_stopped(doc) and (_before(doc) or doc["metadata"]["uid"] in named):
            is_job = target.kind.name == "Job"
            spec = {"suspend": False} if is_job else {"replicas": _before(doc) or 1}
            _patch(client, target, spec, None)
            output.write(f"{target} started\n")
        elif _is_stopped(doc):
            hint = f"to start it, run: edgek start {target.at(target.namespace)}"
            output.write(f"{target} was turned off in another way; {hint}\n")
        elif target.kind.name == "Deployment" and _replace_exited(client, target):
            output.write(f"{target} started\n")


def start_with(docs: Sequence[Doc], previews: Sequence[Doc], projects: Sequence[str]) -> None:
    """Let an apply start a Compose project's stopped services, as `docker compose up` does."""
    stopped = {
        (it["namespace"], it["name"]): _before(old)
        for it in previews
        if it["kind"] == "Deployment" and it["namespace"] in projects
        if (old := it["before"]) and _is_stopped(old)
    }
    for doc in (doc for doc in docs if doc["kind"] == "Deployment"):
        if before := stopped.get((doc["metadata"]["namespace"], doc["metadata"]["name"])):
            doc["spec"].setdefault("replicas", before)


def _asked(client: Client, **opts: Any) -> list[tuple[Target, Doc]]:
    if not (found := list(_workloads(client, **opts))):
        raise Failure(
            f"no workloads found in {opts['namespace']}", "list them: edgek get deploy -A"
        )
    return found


def _workloads(
    client: Client,
    args: Sequence[str],
    files: Sequence[str],
    namespace: str,
    selector: str = "",
    everything: bool = False,
) -> Iterator[tuple[Target, Doc]]:
    """Without a kind, --all and -l mean every kind that can be stopped."""
    if not (args or files or selector or everything):
        raise Failure("specify which workloads", "give KIND/NAME, -f FILE, -l LABELS or --all")
    given = args or (() if files else [_KINDS])
    for it, where in chosen(
        client, given, files, namespace, selector=selector, everything=everything
    ):
        if it.kind.scale or it.kind.name == "Job":
            doc = client.get(it.kind.path(where, it.name))
            if args or not doc["metadata"].get("ownerReferences"):
                yield Target(it.kind, it.name, where), doc
        elif not files:  # Files may also describe objects of other kinds.
            raise Failure(f"{it} has no replicas", "name a Deployment, a StatefulSet or a Job")


def _with_dependencies(
    client: Client, found: Sequence[tuple[Target, Doc]], seen: set[str]
) -> Iterator[tuple[Target, Doc]]:
    """Each workload once, after those that have a container for which it waits."""
    for target, doc in found:
        if doc["metadata"]["uid"] not in seen:
            seen.add(doc["metadata"]["uid"])
            notes = doc["spec"]["template"].get("metadata", {}).get("annotations", {})
            awaited = set(re.findall(r":(.*?)=", notes.get(DEPENDS_ON, "")))
            peers = _workloads(client, (), (), target.namespace, everything=True) if awaited else ()
            needed = [
                it
                for it in peers
                if awaited & {c["name"] for c in pods.pod_spec(it[1])[1]["containers"]}
            ]
            yield from _with_dependencies(client, needed, seen)
            yield target, doc


def _replace_exited(client: Client, target: Target) -> bool:
    """Delete the pods of a Compose service that has exited and is not restarted."""
    names = [
        pod["metadata"]["name"]
        for pod in pods.of(client, target.namespace, target)
        if (statuses := (pod.get("status") or {}).get("containerStatuses"))
        and all("terminated" in c.get("state", ()) for c in statuses)
        and not _has_ended(pod)
    ]
    for name in names:
        client.request("DELETE", kinds.find("pods").path(target.namespace, name))
    return bool(names)


def _is_stopped(doc: Doc) -> bool:
    return bool(doc["spec"].get("suspend") or doc["spec"].get("replicas") == 0)


def _before(doc: Doc) -> int:
    """The number of replicas that `stop` has noted, or 0."""
    text = (doc["metadata"].get("annotations") or {}).get(STOPPED, "")
    return int(text) if re.fullmatch("[0-9]{1,9}", text) else 0


def _has_ended(doc: Doc | None) -> bool:
    """Whether a pod or a Job is over."""
    status = (doc or {}).get("status") or {}
    ends = (c["type"] for c in status.get("conditions") or () if c["status"] == "True")
    return not doc or bool({status.get("phase"), *ends} & {"Succeeded", "Complete", "Failed"})


def _patch(client: Client, target: Target, spec: Doc, before: str | None) -> None:
    body = json.dumps({"metadata": {"annotations": {STOPPED: before}}, "spec": spec}).encode()
    path = target.kind.path(target.namespace, target.name)
    client.request("PATCH", path, body, kind="application/merge-patch+json")
