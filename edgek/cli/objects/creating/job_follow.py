"""`edgek create job --follow`: shows a Job's log or its progress until it has ended."""

from __future__ import annotations

import sys
from contextlib import suppress

from edgek.api import codec, results
from edgek.api.document import Doc
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import UID_LABELS, Job
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command, namespace_flag
from edgek.cli.console import Terminal
from edgek.client import kinds
from edgek.client.causes import cause_lines
from edgek.client.failure import INTERRUPTED, Failure, one_line, tolerating
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.util.humanize import first_few

HOSTS_SHOWN = 4
ROTATED_BYTES = 10 << 20  # A longer log may have lost its start, so its length is no position.
Printed = dict[tuple[str, int], int | None]  # bytes by pod and restart; None once the log is whole


def follow(made: Doc) -> None:
    """Return when the Job has succeeded. Raises Failure if it fails, and at Ctrl-C."""
    job: Job = codec.structure_as(Job, made)
    client, console, printed = Client(), Terminal(), Printed()
    is_single = (job.spec.completions or job.desired()) == 1
    try:
        for now, pods, why in poll(lambda: _read(client, job, is_single), every_s=1):
            for pod in sorted(pods, key=podstate.created_at) if is_single else ():
                _print_log(client, pod, printed, console)
            if any(c.type in ("Complete", "Failed") for c in now.status.conditions):
                break
            console.progress(_progress(now, pods, why, is_live=console.is_live))
    except KeyboardInterrupt:
        hint = f"see it with `{command('why', job.key)}`, or end it: {command('delete', job.key)}"
        raise Failure("interrupted, but the Job goes on", hint, code=INTERRUPTED) from None
    finally:
        console.progress(())
    console.note(_result(now))


def _read(client: Client, job: Job, is_single: bool) -> tuple[Job, list[Pod], Doc]:
    _, namespace, name = job.key
    query = f"?labelSelector={UID_LABELS[0]}%3D{job.metadata.uid}"
    if not is_single:  # A large Job keeps thousands of them.
        query += "&fieldSelector=status.phase%21%3DSucceeded"
    with tolerating("NotFound"):
        why = client.get(f"/apis/edgek.dev/v1/why/jobs/{namespace}/{name}")
        now = codec.structure_as(Job, client.get(kinds.find("jobs").path(namespace, name)))
        pods = client.get(kinds.find("pods").path(namespace) + query)["items"]
        if now.metadata.uid == job.metadata.uid:
            return now, [codec.structure_as(Pod, pod) for pod in pods], why
    raise Failure(f"job/{name} was deleted, so its result is not known")


def _print_log(client: Client, pod: Pod, printed: Printed, console: Terminal) -> None:
    """Print what is new of the first container's log, until that ends or is cut."""
    name = pod.spec.containers[0].name
    status = next((c for c in pod.status.container_statuses if c.name == name), None)
    run = pod.key.name, status.restart_count if status else 0
    if status is None or (count := printed.get(run, 0)) is None:
        return
    path = kinds.find("pods").path(pod.key.namespace, pod.key.name, "log")
    skip = count if count < ROTATED_BYTES else 0
    with suppress(Failure):  # The next poll says why, and tries again.
        for chunk in client.stream(f"{path}?follow=true&container={name}").chunks():
            new, skip = chunk[skip:], max(0, skip - len(chunk))
            console.progress(())
            sys.stdout.buffer.write(new)
            sys.stdout.buffer.flush()
            printed[run] = count = count + len(new)
        if podstate.has_exited(status) or count >= ROTATED_BYTES:
            printed[run] = None


def _progress(job: Job, pods: list[Pod], why: Doc, *, is_live: bool) -> list[str]:
    """The index of a pod on an unreachable host counts as queued."""
    bound = [pod for pod in pods if podstate.is_active(pod) and pod.spec.node_name]
    bound = [p for p in bound if not (c := podstate.ready_condition(p)) or c.status != "Unknown"]
    copying = sum(map(results.is_copying, bound))
    running = [p for p in bound if p.status.phase == "Running" and not results.is_copying(p)]
    hosts = sorted({pod.spec.node_name or "" for pod in running})
    left = (job.spec.completions or job.desired()) - (job.status.succeeded or 0) - len(bound)
    counts = {
        f"running on {first_few(hosts[:HOSTS_SHOWN], len(hosts))}": len(running),
        "starting": len(bound) - len(running) - copying,
        "copying results": copying,
        "queued": 0 if get_condition(job.status.conditions, "FailureTarget") else left,
        "succeeded": job.status.succeeded or 0,
        "failed": job.status.failed or 0,
    }
    text = ", ".join(f"{count} {what}" for what, count in counts.items() if count > 0)
    lines = [f"{job.key.name}: {text}", *cause_lines(why["causes"])]
    # A change in progress may count seconds down, which would flood a pipe.
    told = ("Settled", "Settling") if is_live else ("Settled",)
    if not job.status.ready and why["settled"]["state"] in told:
        lines.append(one_line(f"{job.key.name}: {why['settled']['reason']}"))
    return lines


def _result(job: Job) -> str:
    """Raises Failure for a Job that has failed."""
    succeeded, total = job.status.succeeded or 0, job.spec.completions or 1
    share = f"all {total}" if succeeded >= total else f"{succeeded} of {total}"
    text = f"{job.key.name}: {'it' if succeeded == total == 1 else share} succeeded."
    if (declared := job.spec.template.spec.results) and succeeded:
        claim, folder = declared.claim_name, results.job_folder(job)
        text += f" The files and logs are in the volume {claim}, under {folder}."
        text += f"\n  To fetch them: edgek volume cp {claim}:/{folder} .{namespace_flag(job.key)}"
    if failed := get_condition(job.status.conditions, "Failed"):
        why = f"{job.key.name} has failed: {one_line(failed.message or '')}"
        raise Failure(f"{why}\n  {text}", f"find out why: {command('why', job.key)}")
    return text
