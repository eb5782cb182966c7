"""`edgek compose stop`, `start`, `restart` and `kill`. None of them changes a pod template."""

from __future__ import annotations

import signal
from collections.abc import Iterable, Sequence
from urllib.parse import urlencode

import click

from edgek.api.document import Doc
from edgek.cli.compose import flags, progress, services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.services import Container, Service
from edgek.cli.objects import ending, stopping, unsaved_files
from edgek.cli.output.formats import warn
from edgek.client import kinds
from edgek.client.failure import INTERRUPTED, Failure, tolerating
from edgek.client.watching import Deadline, timed_out, until
from edgek.projects.stopping import has_ended, in_stop_order, is_stopped
from edgek.util.signal_names import signal_number

PATIENCE_S = 120  # how long a host may take beyond the grace periods
NO_LIMIT_S = 365 * 86400

timeout_option = click.option(
    "-t",
    "--timeout",
    type=int,
    metavar="SECONDS",
    callback=lambda _ctx, _param, seconds: NO_LIMIT_S if seconds and seconds < 0 else seconds,
    help="Kill a service that takes longer to stop.  [default: its stop_grace_period]",
)


@click.command()
@services.arguments
@timeout_option
@click.pass_obj
def stop(context: ComposeContext, names: Sequence[str], timeout: int | None) -> None:
    """Stop services, and wait until they have ended. They stay stopped through reboots.

    They keep their containers, with their files and logs. Where one cannot, such as a VPN
    client, a terminal is first told of files outside volumes, and has five seconds for Ctrl-C.

    If a host is unreachable, the command fails, and its containers stop when it is back. -t needs
    the right to use exec.

    `start`, `up` and `edgek apply` start a stopped service. The manifests folder and git do so when
    they apply a file that states its `replicas`.
    """
    chosen = services.chosen(context, names)
    _warn_of_unsaved_files(context, chosen)
    stop_services(context, chosen, timeout)
    for one_off in () if names else services.one_offs(context):
        if one_off.state == "running":
            warn(f"{one_off.name} still runs; `edgek compose down` ends it")


@click.command()
@services.arguments
@click.option("--wait", is_flag=True, help="Wait until the services are healthy.")
@click.option(
    "--wait-timeout",
    type=click.IntRange(min=0),
    default=0,
    metavar="SECONDS",
    help="Give up waiting after this long.",
)
@click.pass_obj
def start(context: ComposeContext, names: Sequence[str], wait: bool, wait_timeout: int) -> None:
    """Start stopped or exited services, and those that they depend on.

    If one crashes at once, the exit code is 1.
    """
    chosen = services.chosen(context, names)
    if not chosen or len(chosen) < len(set(names)):
        missing = set(names) - {service.name for service in chosen}
        subject = f'service "{min(missing)}"' if missing else f'project "{context.name}"'
        raise Failure(f"{subject} has no container to start", "run `edgek compose up -d`")
    _refuse_ended_jobs(chosen if names else ())
    _check_folders(context, chosen, with_dependencies=True)
    _replace_waiting_pods(context, [service for service in chosen if not is_down(service)])
    exited = [it for it in chosen if is_down(it) and not all(map(has_ended, it.pods))]
    _stop(context, exited, None)
    awaited = _start(context, chosen, with_dependencies=True)
    for service in chosen:
        is_starting = any(container.state == "created" for container in service.containers)
        if is_starting or (wait and not is_down(service)):
            awaited.append(service.name)
    _wait_started(context, awaited, healthy=wait, timeout_s=wait_timeout)
    _tell_of_recreated(context, chosen)


@click.command()
@services.arguments
@timeout_option
@flags.harmless("--no-deps")
@click.pass_obj
def restart(context: ComposeContext, names: Sequence[str], timeout: int | None) -> None:
    """Stop services and start them again. Only `up` takes new images and the file's edits.

    As with `stop`, they keep their files and logs. If one crashes at once, the exit code is 1.
    """
    chosen = services.chosen(context, names)
    _refuse_ended_jobs(chosen if names else ())
    away = ending.unreachable_hosts(context.client, context.namespace)
    for service in chosen:
        for node in {pod["spec"].get("nodeName") for pod in service.pods}.intersection(away):
            raise Failure(f"nothing was restarted: host {node} of {service.name} is unreachable")
    _check_folders(context, chosen, with_dependencies=False)
    _warn_of_unsaved_files(context, chosen)
    # The service may carry the caller's own connection, as a VPN does.
    on_hangup = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    hint = f"to start the stopped services, run `{' '.join(('edgek compose start', *names))}`"
    try:
        _stop(context, chosen, timeout)
        started = _start(context, chosen, with_dependencies=False)
    except Failure as failure:
        if failure.reason in ("Disconnected", "Timeout"):
            failure.hint = hint
        raise
    except KeyboardInterrupt:
        raise Failure("interrupted", hint, code=INTERRUPTED) from None
    finally:
        signal.signal(signal.SIGHUP, on_hangup)
    _wait_started(context, started, is_restart=True)
    _tell_of_recreated(context, chosen)


@click.command()
@services.arguments
@click.option("-s", "--signal", "name", default="SIGKILL", metavar="SIGNAL", help="What to send.")
@flags.harmless("--remove-orphans")
@click.pass_obj
def kill(context: ComposeContext, names: Sequence[str], name: str) -> None:
    """Send SIGKILL or another signal. A service that it ends stays down until `start` or `up`.

    A move to another host also starts it. A container that is between two restarts misses the
    signal. The command needs the right to use exec.
    """
    if signal_number(name) is None:
        raise Failure(f"invalid signal: {name}", "give a name such as HUP, or a number")
    _kill(context, services.chosen(context, names), name)


def _kill(context: ComposeContext, chosen: Sequence[Service], name: str) -> None:
    """Send a signal to the services and their one-off containers. After SIGKILL, wait for them."""
    is_fatal = signal_number(name) == signal.SIGKILL
    wanted = {service.name for service in chosen}
    containers = [container for service in chosen for container in service.containers]
    containers += [c for c in services.one_offs(context) if c.service in wanted]
    running = [container for container in containers if container.state == "running"]
    # These have no process now, but the agent is about to give them one.
    starting = {c.service for c in containers if c.state in ("created", "restarting")}
    if not (running or starting):
        click.echo("No container to kill", err=True)
    if not is_fatal:
        for missed in sorted(starting):
            warn(f"a container of service {missed} is waiting to start, so it did not get {name}")
        starting.clear()
    if not context.dry_run:
        for container in running:
            _post(context, container.pod, "signal", container=container.container, signal=name)
        _stop(context, [service for service in chosen if service.name in starting], 0)
        for container in running if is_fatal else ():
            _wait_for_exit(context, container, Deadline(PATIENCE_S))
    for killed in sorted(starting | {container.service for container in running}):
        progress.report(context, killed, "Killed")


def stop_services(
    context: ComposeContext, chosen: Sequence[Service], timeout: int | None = None
) -> None:
    """Stop the services, and wait until nothing of theirs writes any more. Raises Failure.

    `timeout` replaces their grace periods, also if they are stopping already."""
    _stop(context, chosen, timeout)
    if not context.dry_run:
        ending.wait_for_data(context.client, context.namespace, Deadline(0))
    for service in dependents_first(chosen):
        progress.report(context, service.name, "Stopped")


def stop_one_off(context: ComposeContext, container: Container) -> None:
    """End the container of a `run` by its pod's deadline, which keeps its log. Raises Failure."""
    if container.state != "exited":
        deadline = allow_time(context, [container.pod], None)
        path = kinds.find("pods").path(context.namespace, container.pod_name)
        context.client.patch(path, {"spec": {"activeDeadlineSeconds": 1}})
        _wait_for_exit(context, container, deadline)


def is_down(service: Service) -> bool:
    """Return whether the service was stopped, or all its containers have exited."""
    states = {container.state for container in service.containers}
    return is_stopped(service.workload) or has_ended(service.workload) or states == {"exited"}


def workloads_of(chosen: Iterable[Service]) -> list[Doc]:
    """Return the workloads of the services, each once."""
    by_uid = {service.workload["metadata"]["uid"]: service.workload for service in chosen}
    return list(by_uid.values())


def dependents_first(chosen: Sequence[Service]) -> list[Service]:
    """Return the services in the order in which they stop."""
    order = in_stop_order(workloads_of(chosen))
    return sorted(chosen, key=lambda service: order.index(service.workload))


def others_in_pods(chosen: Sequence[Service]) -> list[str]:
    """Return the other services that share a pod with a chosen one, through `network_mode`."""
    specs = (workload["spec"]["template"]["spec"] for workload in workloads_of(chosen))
    in_pods = {container["name"] for spec in specs for container in spec["containers"]}
    return sorted(in_pods - {service.container for service in chosen})


def allow_time(context: ComposeContext, pods: Sequence[Doc], timeout: int | None) -> Deadline:
    """Give pods that are about to stop the grace period `timeout`, if there is one.

    Return when all should have ended, even if each container waits for another."""
    total_s = PATIENCE_S
    away = () if timeout is None else ending.unreachable_hosts(context.client, context.namespace)
    for pod in (pod for pod in pods if not has_ended(pod)):
        spec = pod["spec"]
        grace_s = timeout or spec.get("terminationGracePeriodSeconds", 0)
        total_s += grace_s * len(spec["containers"])
        if timeout is not None and spec.get("nodeName") not in (None, *away):
            _post(context, pod, "grace", seconds=str(timeout))
    return Deadline(total_s)


def _warn_of_unsaved_files(context: ComposeContext, chosen: Sequence[Service]) -> None:
    if unsaved_files.has_audience() and not context.dry_run:
        unsaved_files.warn_of_discarding(context.client, [pod for it in chosen for pod in it.pods])


def _stop(context: ComposeContext, chosen: Sequence[Service], timeout: int | None) -> None:
    """Scale the services to zero, and wait until their pods have ended."""
    if others := others_in_pods(chosen):
        warn(f"this also stops {', '.join(others)}, because of `network_mode`")
    if not context.dry_run:
        deadline = allow_time(context, [pod for each in chosen for pod in each.pods], timeout)
        stopping.stop_workloads(context.client, workloads_of(chosen), deadline)


def _start(
    context: ComposeContext, chosen: Sequence[Service], *, with_dependencies: bool
) -> list[str]:
    """Start the services, and return the names of those that did not run before."""
    names = [service.name for service in chosen]
    if context.dry_run:
        return names
    present = services.listed(context)
    workloads = workloads_of(service for service in present if service.name in names)
    peers = workloads_of(present) if with_dependencies else workloads
    steps = stopping.start_workloads(context.client, workloads, lambda _: peers)
    started = [step.workload for step in steps if step.has_requests()]
    return [service.name for service in present if service.workload in started]


def _check_folders(
    context: ComposeContext, chosen: Sequence[Service], *, with_dependencies: bool
) -> None:
    """Ask about the missing folders of the services that are about to start. Raises Failure."""
    workloads = workloads_of(chosen)
    peers = workloads_of(services.listed(context)) if with_dependencies else workloads
    stopping.check_folders(context.client, workloads, lambda _: peers, dry_run=context.dry_run)


def _replace_waiting_pods(context: ComposeContext, chosen: Sequence[Service]) -> None:
    """Try the pods again that cannot start, whose cause a person may just have removed."""
    from edgek.cli.compose import waiting

    idle = {pod for it in waiting.current(context) if it.kind != "Job" for pod in it.idle_pods}
    own = {pod["metadata"]["name"] for it in chosen for pod in it.pods}
    if not context.dry_run:
        waiting.start_anew(context, idle & own)


def _wait_started(
    context: ComposeContext,
    names: Sequence[str],
    *,
    healthy: bool = False,
    is_restart: bool = False,
    timeout_s: int = 0,
) -> None:
    """Wait for the services to start, and report each. Raises Failure."""
    from edgek.cli.compose import waiting

    if context.dry_run:
        for name in names:
            progress.report(context, name, "Started")
    elif names:
        wait = waiting.StartWait(
            context,
            names,
            healthy=names if healthy else (),
            no_deps=is_restart,
            watches=not healthy,
        )
        wait.run(timeout_s)


def _tell_of_recreated(context: ComposeContext, before: Sequence[Service]) -> None:
    """Name the services that have not kept their containers, as after a move or a changed mount."""
    now = {service.name: _container_ids(service) for service in services.listed(context)}
    for service in before:
        old, new = _container_ids(service), now.get(service.name)
        if old and new and old.isdisjoint(new):
            warn(f"service {service.name} was recreated, without its files outside volumes")


def _container_ids(service: Service) -> set[str]:
    statuses = (container.status for container in service.containers)
    return {status["containerID"] for status in statuses if "containerID" in status}


def _refuse_ended_jobs(named: Sequence[Service]) -> None:
    """Raise Failure for a service that runs to completion and has done so."""
    for service in named:
        if has_ended(service.workload):
            hint = f"to run it again: edgek compose up -d --force-recreate {service.name}"
            raise Failure(f"service {service.name} runs once, and has ended", hint)


def _post(context: ComposeContext, pod: Doc, subresource: str, **query: str) -> None:
    """Call one of the routes in `server/streams/signals.py`. A pod that is gone is no error."""
    path = kinds.find("pods").path(context.namespace, pod["metadata"]["name"], subresource)
    with tolerating("NotFound"):
        context.client.request("POST", f"{path}?{urlencode(query)}", b"").body()


def _wait_for_exit(context: ComposeContext, container: Container, deadline: Deadline) -> None:
    """Wait until the run that the container had has ended. Raises Failure."""

    def has_exited(pod: Doc | None) -> bool:
        state = container._replace(pod=pod or {}).status.get("state")
        return bool(state != container.status.get("state"))

    kind = kinds.find("pods")
    if not until(context.client, kind, context.namespace, container.pod_name, has_exited, deadline):
        raise timed_out(f"{container.name} to end")
