"""`edgek stop` and `edgek start`: scale workloads to zero, and back to what they had.

`projects/stopping.py` plans the requests. This module chooses the workloads, sends and waits.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any

import click

from edgek.api.document import Doc, Document
from edgek.cli import options, reading
from edgek.cli.objects import ending, unsaved_files
from edgek.cli.output import formats as output
from edgek.client import kinds, pods
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.client.watching import Deadline
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.manifests.selection import chosen
from edgek.projects import stopping
from edgek.projects.membership import compose_project, service_of

_choice = options.stacked(
    options.objects_argument("[CONTAINER... | KIND NAME... | KIND/NAME...]"),
    reading.files_option,
    options.namespace_option,
    options.selector_option,
    options.all_option,
)


@click.command(
    epilog=options.examples("""
edgek stop photos_server            a container that `edgek ps` lists
edgek stop -n blog deploy/web
edgek stop -n blog --all            a whole Compose project
edgek stop -f compose.yaml
""")
)
@_choice
@options.timeout_option("5m")
def stop(timeout_s: float, **opts: Any) -> None:
    """Scale workloads to zero, and wait until their pods have ended. Jobs are suspended.

    They stay stopped through reboots, and keep their data. A Compose service also keeps its
    containers. `edgek start` undoes it.

    With -f or --all, it also waits until no restore or rollback writes a Compose project's data.
    If a pod's host is unreachable, the command fails at its timeout.
    """
    client = Client()
    workloads = [doc for doc in _asked(client, **opts) if not stopping.has_ended(doc)]
    if unsaved_files.has_audience():
        of_compose = filter(compose_project, workloads)
        ending_pods = [pod for workload in of_compose for pod in _pods_of(client, workload)]
        unsaved_files.warn_of_discarding(client, ending_pods)
    deadline = Deadline(timeout_s)
    stop_workloads(client, workloads, deadline, fail_fast=False)
    if opts["reader"].files or _is_whole_project(opts):
        for project in sorted(set(map(compose_project, workloads)) - {""}):
            ending.wait_for_data(client, project, deadline)
    for target in map(_target, workloads):
        output.write(f"{target} stopped\n")
    if _is_whole_project(opts):
        _warn_of_rest(client, opts["namespace"])


@click.command(
    epilog=options.examples("""
edgek start photos_server           a container that `edgek ps -a` lists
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
    by_name = not (opts["everything"] or opts["selector"] or opts["reader"].files)

    def peers_of(workload: Document) -> list[Doc]:
        return _of_project(client, _target(workload).namespace)

    workloads = _asked(client, **opts)
    check_folders(client, workloads, peers_of)
    for step in start_workloads(client, workloads, peers_of, by_name=by_name):
        target = _target(step.workload)
        if step.has_requests():
            output.write(f"{target} started\n")
        else:
            hint = f"to start it, run: edgek start {target.at(target.namespace)}"
            output.write(f"{target} was turned off in another way; {hint}\n")


def stop_workloads(
    client: Client, workloads: Sequence[Doc], deadline: Deadline, *, fail_fast: bool = True
) -> None:
    """Stop the workloads, and wait for their pods as `ending.wait_for_pods` does."""
    _send_all(client, list(stopping.plan_stop(workloads)))
    for workload in workloads:
        namespace = workload["metadata"]["namespace"]
        fetch = partial(_pods_of, client, workload)
        ending.wait_for_pods(client, namespace, fetch, deadline, fail_fast=fail_fast)


def check_folders(
    client: Client, workloads: Sequence[Doc], peers_of: stopping.Lookup, *, dry_run: bool = False
) -> None:
    """Ask about the missing folders of Compose services and their dependencies. Raises Failure."""
    if any(map(compose_project, workloads)):
        from edgek.cli.console import Terminal
        from edgek.procedures.up import mount_question

        starting = list(stopping.with_dependencies(workloads, peers_of, set()))
        mount_question.before_start(client, Terminal(), starting, dry_run=dry_run)


def start_workloads(
    client: Client, workloads: Sequence[Doc], peers_of: stopping.Lookup, *, by_name: bool = False
) -> list[stopping.WorkloadStep]:
    """Start the workloads and their dependencies, and return the steps. Raises Failure."""
    pods_of = partial(_pods_of, client)

    def kept_of(workload: Document) -> list[str]:
        return list(ending.kept_pods(client, _target(workload).namespace))

    steps = list(stopping.plan_start(workloads, peers_of, pods_of, kept_of, by_name=by_name))
    _send_all(client, steps)
    return steps


def _asked(client: Client, **opts: Any) -> list[Doc]:
    """Return the workloads that the command line chooses. Raises Failure if there are none."""
    if _is_whole_project(opts):
        found = _of_project(client, opts["namespace"])
    else:
        found = list(_workloads(client, **opts))
    if not found:
        raise Failure(
            f"no workloads found in {opts['namespace']}", "list them: edgek get deploy -A"
        )
    return found


def _is_whole_project(opts: dict[str, Any]) -> bool:
    """Return whether the command line has --all, and nothing that narrows it."""
    return opts["everything"] and not (opts["args"] or opts["reader"].files or opts["selector"])


def _of_project(client: Client, name: str) -> list[Doc]:
    """Return the workloads that stop and start with a project."""
    from edgek.api.codec import unstructure
    from edgek.client.routes import project_objects as projects

    return [unstructure(workload) for workload in projects.named(client, name).stoppable()]


def _warn_of_rest(client: Client, name: str) -> None:
    """Name the workloads that still run in a stopped project, since they may write to its data."""
    from edgek.client.routes import project_objects as projects
    from edgek.projects import state

    project = projects.named(client, name)
    states = {}
    with tolerating("Forbidden"):
        states = {w.key: state.of_workload(w, project.pods(w)) for w in project.workloads()}
    for key in (key for key in states if states[key] == state.RUNNING):
        target = Target(kinds.find(key.kind), key.name)
        warning = f"{target} does not stop with its project"
        if key.kind == "CronJob":
            patch = json.dumps({"spec": {"suspend": True}})
            warning += f"; to suspend it, run: edgek patch {target.at(name)} -p '{patch}'"
        sys.stderr.write(f"Warning: {warning}\n")


def _workloads(
    client: Client,
    args: Sequence[str],
    reader: Reader,
    namespace: str,
    selector: str = "",
    everything: bool = False,
) -> Iterator[Doc]:
    """Yield the chosen workloads. Without a kind, -l chooses from the whole project."""
    if not (args or reader.files or selector or everything):
        raise Failure("specify which workloads", "give KIND/NAME, -f FILE, -l LABELS or --all")
    given = args or (() if reader.files else [",".join(stopping.KINDS)])
    for it, where in chosen(
        client, given, reader, namespace, selector=selector, everything=everything
    ):
        if it.kind.scale or it.kind.name == "Job":
            path = it.kind.path(where, it.name)
            doc = _stated(client, it, where) if reader.files else client.get(path)
            if args or not stopping.has_owner(doc):
                yield doc
        elif not reader.files:  # Files may also describe objects of other kinds.
            raise Failure(f"{it} has no replicas", "name a Deployment, a StatefulSet or a Job")


def _stated(client: Client, target: Target, namespace: str) -> Doc:
    """Fetch a workload that a file describes. Raises Failure.

    The name of a Compose service's Job ends in a hash of settings that may have changed since."""
    path = target.kind.path(namespace, target.name)
    if target.kind.name == "Job" and not client.exists(path):
        service = target.name.rpartition("-")[0]
        for job in client.get(target.kind.path(namespace))["items"]:
            if service and service_of(job) == service:
                return {"kind": "Job", **job}
    return client.get(path)


def _target(workload: Document) -> Target:
    meta = workload["metadata"]
    return Target(kinds.find(workload["kind"]), meta["name"], meta["namespace"])


def _send_all(client: Client, steps: Sequence[stopping.WorkloadStep]) -> None:
    """Carry out the steps. If the agent would refuse any, raise Failure and carry out none."""
    for step in steps[1:]:
        _send(client, step, query="?dryRun=All")
    for step in steps:
        _send(client, step)


def _send(client: Client, step: stopping.WorkloadStep, query: str = "") -> None:
    """Send the requests of one step."""
    target = _target(step.workload)
    if step.patch:
        path = target.kind.path(target.namespace, target.name) + query
        client.patch(path, step.patch)
    for name in step.pods_to_restart:
        path = kinds.find("pods").path(target.namespace, name) + query
        client.patch(path, stopping.RESTART_PATCH)
    for name in step.pods_to_delete:
        client.request("DELETE", kinds.find("pods").path(target.namespace, name) + query)


def _pods_of(client: Client, workload: Document) -> list[Doc]:
    target = _target(workload)
    return pods.of(client, target.namespace, target)
