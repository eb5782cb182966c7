"""`edgek logs`: prints the logs of one pod, or of all pods that an object or a label selects."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any
from urllib.parse import urlencode

import click

from edgek.cli import complete, options, pod_arguments
from edgek.client import durations, kinds, pods, targets
from edgek.client.failure import Failure
from edgek.client.fan_in import merged
from edgek.client.http import Answer, Client
from edgek.client.targets import Target

FOLLOWED_MAX = 20  # streams at once; each is a connection of the agent's

Source = tuple[str, str]  # pod, container


@click.command(
    epilog=options.examples("""
edgek logs -f photos_server         a container of `edgek ps`, as in Docker
edgek logs web-7d4b9-x2x1a
edgek logs deploy/web -f            follow all pods of a Deployment
edgek logs -l app=web --tail 20
edgek logs -n blog --all -f         a whole Compose project, also its later containers
edgek logs web -c sidecar -p        the log from before the last restart
edgek logs web --since 10m --timestamps
""")
)
@click.argument(
    "args", metavar="[CONTAINER | POD | KIND/NAME]", nargs=-1, shell_complete=complete.pods
)
@options.namespace_option
@options.selector_option
@click.option("--all", "everything", is_flag=True, help="Every container in the namespace.")
@click.option("-c", "--container", metavar="NAME", default="", help="[default: the first]")
@click.option("--all-containers", is_flag=True, help="Print the logs of every container.")
@click.option("-f", "--follow", is_flag=True, help="Keep printing new lines.")
@click.option("-p", "--previous", is_flag=True, help="Print the log from before the last restart.")
@click.option("--since", metavar="TIME", default="", help="Only lines of the last 30s, 10m, 2h.")
@click.option(
    "--since-time",
    metavar="TIME",
    default="",
    help="Only lines since a time, such as 2026-01-31T08:00:00Z.",
)
@click.option(
    "--tail", type=click.IntRange(min=-1), default=-1, metavar="N", help="Only the last N lines."
)
@click.option("--timestamps", is_flag=True, help="Start each line with its time.")
@click.option("--limit-bytes", type=click.IntRange(min=1), metavar="N", help="Stop after N bytes.")
@click.option("--prefix", is_flag=True, help="Start each line with the name of its pod.")
def logs(
    args: tuple[str, ...],
    namespace: str,
    selector: str,
    everything: bool,
    container: str,
    all_containers: bool,
    follow: bool,
    previous: bool,
    since: str,
    since_time: str,
    tail: int,
    timestamps: bool,
    limit_bytes: int | None,
    prefix: bool,
) -> None:
    """Print the logs of a pod, or of all pods of a workload, Service or label."""
    client = Client()
    if bool(args) == bool(selector or everything):
        raise Failure("specify which pods", "give a pod name, KIND/NAME, -l LABELS or --all")
    all_containers |= everything and not container
    try:
        if follow and args:
            _await_pods(client, namespace, pod_arguments.target(client, namespace, *args))
        sources = _sources(client, args, namespace, selector, container, all_containers)
    except Failure as failure:
        sources = _of_ended_pod(client, namespace, args, failure, container, all_containers)
    query = {
        "follow": "true" if follow else "",
        "previous": "true" if previous else "",
        "sinceSeconds": str(max(1, int(durations.seconds(since)))) if since else "",
        "sinceTime": since_time,
        "tailLines": str(tail) if tail >= 0 else "",
        "timestamps": "true" if timestamps else "",
        "limitBytes": str(limit_bytes or ""),
    }
    if everything and follow and not (args or container or previous):
        _check_number(sources)
        _write(merged([_as_they_start(client, namespace, selector, query)]))
    elif len(sources) == 1:
        _write(_texts(client, namespace, sources[0], query, named=prefix))
    else:
        _of_several(namespace, sources, query, follow)


def _await_pods(client: Client, namespace: str, target: Target) -> None:
    """Wait until a pod of a queued Job has started, or the Job has ended."""
    from edgek.client.following import poll

    def has_begun() -> bool:
        job = client.get(target.kind.path(namespace, target.name))
        ends = {c["type"] for c in job.get("status", {}).get("conditions", ())} - {"Suspended"}
        phases = {pod["status"]["phase"] for pod in pods.of(client, namespace, target)}
        return bool(ends or phases - {"Pending"})

    if target.kind.name == "Job" and not has_begun():
        sys.stderr.write(f"Waiting for the Job to start. See: edgek why {target.at(namespace)}\n")
        for is_begun in poll(has_begun, every_s=1):
            if is_begun:
                return


def _sources(
    client: Client,
    args: tuple[str, ...],
    namespace: str,
    selector: str,
    container: str,
    all_containers: bool,
) -> list[Source]:
    """The (pod, container) pairs to print. An empty container means the default one."""
    if args:
        target = pod_arguments.target(client, namespace, *args)
        if target.kind.name == "Pod" and not all_containers:
            return [(target.name, container)]
        if target.kind.name == "Pod":
            found = [client.get(target.kind.path(namespace, target.name))]
        else:
            found = pods.of(client, namespace, target)
    else:
        found = pods.labelled(client, namespace, selector)
    if not found:
        where = "" if namespace == "default" else f" -n {namespace}"
        raise Failure("no pods found", f"list them: edgek get pods --show-labels{where}")
    return [source for pod in found for source in _containers(pod, container, all_containers)]


def _of_ended_pod(
    client: Client,
    namespace: str,
    args: tuple[str, ...],
    failure: Failure,
    container: str,
    all_containers: bool,
) -> list[Source]:
    """Return the kept logs of a pod that `failure` says is gone. Otherwise raise `failure`."""
    if failure.reason != "NotFound" or not args:
        raise failure
    pod = targets.one(("pod", *args) if len(args) == 1 and "/" not in args[0] else args)
    if pod.kind.name != "Pod":
        raise failure
    try:
        record = client.get(f"{pod.kind.path(namespace, pod.name, 'log')}?kept=record")
    except Failure as unkept:
        if not failure.hint or pod_arguments.UNKNOWN_NAME in failure.facts:
            failure.hint = "; ".join(filter(None, (unkept.hint, failure.hint)))
        raise failure from None
    return [(pod.name, name) for name in (record["containers"] if all_containers else [container])]


def _containers(pod: dict[str, Any], container: str, everything: bool) -> list[Source]:
    name, spec = pod["metadata"]["name"], pod.get("spec") or {}
    if not everything:
        return [(name, container)]
    both = [*(spec.get("initContainers") or ()), *(spec.get("containers") or ())]
    return [(name, c["name"]) for c in both]


def _texts(
    client: Client, namespace: str, source: Source, query: dict[str, str], *, named: bool
) -> Iterator[bytes]:
    """Stream one log. With `named`, each line starts with its source."""
    pod, container = source
    path = kinds.find("pods").path(namespace, pod, "log")

    def ask(name: str) -> Answer:
        params = {k: v for k, v in {**query, "container": name}.items() if v}
        return client.stream(path + (f"?{urlencode(params)}" if params else ""), "text/plain")

    answer = pod_arguments.or_first(client, namespace, pod, container, ask)
    if not named:
        yield from answer.chunks()
        return
    head, rest = f"[{'/'.join(filter(None, source))}] ".encode(), b""
    for chunk in answer.chunks():
        *lines, rest = (rest + chunk).split(b"\n")
        yield b"".join(head + line + b"\n" for line in lines)
    if rest:
        yield head + rest + b"\n"


def _write(texts: Iterable[bytes]) -> None:
    for text in texts:
        sys.stdout.buffer.write(text)
        sys.stdout.buffer.flush()


def _check_number(followed: list[Source]) -> None:
    if len(followed) > FOLLOWED_MAX:
        raise Failure(
            f"{len(followed)} containers match, but -f follows at most {FOLLOWED_MAX}",
            "select fewer with -l, or omit -f",
        )


def _tried(
    namespace: str, source: Source, query: dict[str, str], failures: list[Failure]
) -> Iterator[bytes]:
    """A pod whose log is unavailable is reported, and does not stop the others."""
    try:
        yield from _texts(Client(), namespace, source, query, named=True)
    except Failure as failure:
        sys.stderr.write(f"edgek: {source[0]}: {failure.message}\n")
        failures.append(failure)


def _of_several(namespace: str, sources: list[Source], query: dict[str, str], follow: bool) -> None:
    if follow:
        _check_number(sources)
    failures: list[Failure] = []
    streams = [_tried(namespace, source, query, failures) for source in sources]
    _write(merged(streams) if follow else chain.from_iterable(streams))
    if len(failures) == len(sources):
        raise failures[0]


def _started_at(status: dict[str, Any]) -> str:
    """Return when a container's latest run began, or ""."""
    states = (*status.get("state", {}).values(), *status.get("lastState", {}).values())
    return next((state["startedAt"] for state in states if state.get("startedAt")), "")


def _as_they_start(
    client: Client, namespace: str, selector: str, query: dict[str, str]
) -> Iterator[Iterator[bytes]]:
    """Yield the log of each run of a container, without end. Later runs are printed whole.

    A Compose container has one log for all its runs, so it is read from the run's start."""
    import json  # A plain `logs` starts faster without it.

    path = f"{kinds.find('pods').path(namespace)}?{urlencode({'labelSelector': selector})}"
    seen: set[tuple[str, str, int]] = set()
    containers: set[str] = set()  # the ids of those runs

    def new_in(pod: dict[str, Any], query: dict[str, str]) -> Iterator[Iterator[bytes]]:
        meta, status = pod.get("metadata") or {}, pod.get("status") or {}
        for c in (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())):
            run = meta["uid"], c["name"], c.get("restartCount", 0)
            has_run = c.get("lastState") or c.get("state", {}).keys() - {"waiting"}
            if has_run and run not in seen:
                seen.add(run)
                since = {}
                if c.get("containerID") in containers and (started := _started_at(c)):
                    since = {"sinceTime": started, "sinceSeconds": "", "lastRun": "true"}
                containers.add(c.get("containerID", ""))
                yield _tried(namespace, (meta["name"], c["name"]), query | since, [])

    while True:
        listed = client.get(path)
        for pod in listed["items"]:
            yield from new_in(pod, query)
        query, since = query | {"tailLines": ""}, listed["metadata"]["resourceVersion"]
        for line in client.stream(f"{path}&watch=true&resourceVersion={since}").lines():
            if (event := json.loads(line))["type"] in ("ADDED", "MODIFIED"):
                yield from new_in(event["object"], query)
