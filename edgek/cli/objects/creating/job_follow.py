"""`edgek create job --follow`: shows a Job's log or its progress until it has ended."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress

from edgek.api import codec
from edgek.api.answers.jobs import JobProgress, counts_of
from edgek.api.document import Doc
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import UID_LABELS, Job, indexes_of
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command, namespace_flag
from edgek.api.remedies.steps import Command
from edgek.cli.console import Terminal
from edgek.client import kinds
from edgek.client.causes import cause_lines
from edgek.client.failure import INTERRUPTED, Failure, one_line, tolerating
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.util.humanize import first_few

HOSTS_SHOWN = 4
INDEXES_PER_S, POLL_MAX_S = 1000, 5.0  # A larger Job is asked about less often.
ROTATED_BYTES = 10 << 20  # A longer log may have lost its start, so its length is no position.
Printed = dict[tuple[str, int], int | None]  # bytes by pod and restart; None once the log is whole


def follow(made: Doc) -> None:
    """Return when the Job has succeeded, and exit with 1 if it fails. Ctrl-C raises Failure."""
    job: Job = codec.structure_as(Job, made)
    client, console, printed = Client(), Terminal(), Printed()
    total = job.desired() if job.spec.completions is None else indexes_of(job.spec).bit_count()
    # The agent's work for one answer grows with the Job.
    every_s = min(max(1.0, total / INDEXES_PER_S), POLL_MAX_S)
    try:
        for now, pods, why in poll(lambda: _read(client, job, total == 1), every_s=every_s):
            for pod in sorted(pods, key=podstate.created_at):
                _print_log(client, pod, printed, console)
            if now["end"]:
                break
            console.progress(_progress(job.key, now, why, is_live=console.is_live))
    except KeyboardInterrupt:
        hint = f"see it with `{command('why', job.key)}`, or end it: {command('delete', job.key)}"
        raise Failure("interrupted, but the Job goes on", hint, code=INTERRUPTED) from None
    finally:
        console.progress(())
    console.note("\n".join(map(one_line, _result(job.key, now))))
    if now["end"] == "Failed":
        sys.exit(1)


def _read(client: Client, job: Job, shows_log: bool) -> tuple[JobProgress, list[Pod], Doc]:
    """A sweep costs one small answer, without its pods and its lines of arguments."""
    _, namespace, name = job.key
    with tolerating("NotFound"):
        why = client.get(f"/apis/edgek.dev/v1/why/jobs/{namespace}/{name}")
        progress: JobProgress = why.get("progress") or _count(client, job)
        if progress["uid"] == job.metadata.uid:
            return progress, _pods(client, job) if shows_log else [], why
    raise Failure(f"job/{name} was deleted, so its result is not known")


def _pods(client: Client, job: Job) -> list[Pod]:
    query = f"?labelSelector={UID_LABELS[0]}%3D{job.metadata.uid}"
    pods = client.get(kinds.find("pods").path(job.key.namespace) + query)["items"]
    return [codec.structure_as(Pod, pod) for pod in pods]


def _count(client: Client, job: Job) -> JobProgress:
    """A member of the previous release does not count the indexes itself."""
    from edgek.status.explain import job_progress

    doc = client.get(kinds.find("jobs").path(job.key.namespace, job.key.name))
    return job_progress.counted(codec.structure_as(Job, doc), _pods(client, job), {})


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
        for chunk in client.stream(f"{path}?follow=true&kept=never&container={name}").chunks():
            new, skip = chunk[skip:], max(0, skip - len(chunk))
            console.progress(())
            sys.stdout.buffer.write(new)
            sys.stdout.buffer.flush()
            printed[run] = count = count + len(new)
        if podstate.has_exited(status) or count >= ROTATED_BYTES:
            printed[run] = None


def _progress(key: ObjectKey, now: JobProgress, why: Doc, *, is_live: bool) -> list[str]:
    hosts = first_few(now["hosts"][:HOSTS_SHOWN], len(now["hosts"]))
    lines = [f"{key.name}: {counts_of(now, f'running on {hosts}')}"]
    if ahead := why.get("queue"):
        lines.append(one_line(f"{key.name}: {ahead}"))
    if now["failure"]:  # The rest is said at the end.
        return lines
    if now["lastTry"]:
        lines.append(one_line(f"{key.name}: {now['lastTry']}"))
    if is_live:  # A pipe gets them once, at the end.
        lines += (f"  {one_line(line)}" for line in now["causes"])
    lines += cause_lines(why["causes"])
    # A change in progress may count seconds down, which would flood a pipe.
    told = ["Settling"] if is_live else []
    if (now["queued"] or now["away"]) and not (now["starting"] or now["copying"]):
        told.append("Settled")  # Otherwise its reason only repeats the counts.
    if not now["running"] and why["settled"]["state"] in told:
        lines.append(one_line(f"{key.name}: {why['settled']['reason']}"))
    return lines


def _result(key: ObjectKey, end: JobProgress) -> Iterator[str]:
    has_failed, place = end["end"] == "Failed", end["results"]
    text = f"{key.name}: {_outcome(end)}."
    if place and (end["succeeded"] or end["failed"]):
        folder = f"{place['claim']}:/{place['folder']}"
        yield f"{text} {'Its' if end['total'] == 1 else 'Their'} files and logs are in {folder}."
        yield f"To fetch them: edgek volume cp {folder} .{namespace_flag(key)}"
    else:
        yield text
    if not has_failed:
        return
    yield from end["causes"]
    if end["unfinished"] or not end["causes"]:
        yield f"{key.name} has failed: {end['failure']}"
    if end["retry"] and not end["causes"]:
        yield f"To find out why: {command('why', key)}"
    yield f"Next: {Command(tuple(end['retry'])) or command('why', key)}"


def _outcome(end: JobProgress) -> str:
    succeeded, total = end["succeeded"], end["total"]
    if end["end"] == "Complete":
        share = f"all {total}" if succeeded >= total else f"{succeeded} of {total}"
        return f"{'it' if succeeded == total == 1 else share} succeeded"
    parts = [f"{succeeded} succeeded"]
    if end["failed"]:
        named = f" ({end['failedIndexes']})" if end["failedIndexes"] else ""
        parts.append(f"{end['failed']} failed{named}")
    if end["unfinished"]:
        parts.append(f"{end['unfinished']} did not finish")
    return ", and ".join(filter(None, (", ".join(parts[:-1]), parts[-1])))
