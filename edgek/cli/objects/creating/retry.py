"""`edgek retry`: makes a Job that runs what another one has not finished."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click

from edgek.api import codec, indexset
from edgek.api.kinds.job import Job
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.cli import complete, options
from edgek.cli.console import Terminal
from edgek.cli.objects.creating import job_options
from edgek.cli.objects.creating.making import creation_options
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.controllers.jobs import retries
from edgek.util.humanize import abridged

INDEXES_CHARS_MAX = 80
_NOT_ENDED = "?fieldSelector=status.phase%21%3DSucceeded,status.phase%21%3DFailed"


@click.command(
    epilog=options.examples("""
edgek retry job/fit --follow
edgek retry job/fit --inputs .=/in          with a corrected script
edgek retry job/fit --requests memory=4Gi
""")
)
@click.argument("target", metavar="job/NAME", shell_complete=complete.jobs)
@job_options.inputs_option
@click.option("--image", metavar="IMAGE", help="Use this image instead.")
@job_options.requests_option("[default: as before]")
@job_options.env_option
@job_options.follow_option
@creation_options
def retry(
    target: str,
    inputs: tuple[str, ...],
    image: str | None,
    requests: tuple[str, ...],
    env: tuple[str, ...],
    **how: Any,
) -> None:
    """Run the failed indexes of a Job again.

    The retry is a new Job with the settings of the one that you name. It keeps the numbers of the
    indexes, and adds its results to the same folder. It leaves out the indexes that still run or
    copy, and those that an earlier retry has finished.
    """
    word, slash, name = target.rpartition("/")
    if not name or (slash and kinds.find(word).name != "Job"):
        raise Failure(f"cannot retry {target}", "name a Job, as in job/fit")
    sources = job_options.parse_inputs(inputs)
    job, jobs, pods = _read(how["namespace"], name)
    indexes, busy = retries.due(job, jobs, pods), _busy(job, jobs, pods)
    console = Terminal()
    if not indexes and busy:
        raise Failure(f"nothing to retry yet: {_told(busy)}", _way_on(busy[-1][0]))
    if not indexes:
        console.note(f"{name}: nothing to retry, because all of it has succeeded.")
        return
    new = retries.new_retry(job, jobs, indexes)
    doc = codec.unstructure(new)
    doc.pop("status", None)
    pod = doc["spec"]["template"]["spec"]
    job_options.require_replaced(pod, sources)
    job_options.change_pod(pod, requests=requests, env=env)
    if image is not None:
        pod["containers"][0]["image"] = image
    console.note(f"{new.key.name} repeats {_what(job, indexes)} of job/{name}.")
    if busy:
        console.note(f"Left out: {_told(busy)}.")
    try:
        job_options.submit(doc, sources, **how)
    except Failure as error:
        if error.reason != "AlreadyExists":
            raise
        message = f"someone else has just started the retry job/{new.key.name}"
        raise Failure(message, f"see it with: {command('why', new.key)}") from error


def _read(namespace: str, name: str) -> tuple[Job, list[Job], list[Pod]]:
    """The pods come first, so that one that ends meanwhile is counted in its Job."""
    client, kind = Client(), kinds.find("jobs")
    pods = client.get(kinds.find("pods").path(namespace) + _NOT_ENDED)["items"]
    job = codec.structure_as(Job, client.get(kind.path(namespace, name)))
    jobs = [codec.structure_as(Job, it) for it in client.get(kind.path(namespace))["items"]]
    return job, jobs, [codec.structure_as(Pod, it) for it in pods]


def _busy(job: Job, jobs: Sequence[Job], pods: Sequence[Pod]) -> list[tuple[Job, int]]:
    """Return the Jobs that still work, each with those indexes."""
    every = retries.attempts(job, jobs)
    found = ((it, retries.unfinished(it, ()) | retries.occupied(it, pods)) for it in every)
    return [(it, indexes) for it, indexes in found if indexes]


def _told(busy: Sequence[tuple[Job, int]]) -> str:
    return "; ".join(f"job/{it.key.name} still works on {_what(it, mask)}" for it, mask in busy)


def _way_on(job: Job) -> str:
    """A Job with a mistyped image or request never fails, so it is never due for a retry."""
    why, delete = command("why", job.key), command("delete", job.key)
    return (
        f"see how far it is with `{why}`; if it cannot start, as with a wrong image or request, "
        f"run `{delete}`, then {retries.made_again(job)} with the correction"
    )


def _what(job: Job, indexes: int) -> str:
    count = indexes.bit_count()
    if not job.spec.is_indexed:
        return "1 completion" if count == 1 else f"{count} completions"
    text = abridged(indexset.to_text(indexes), INDEXES_CHARS_MAX)
    return f"index {text}" if count == 1 else f"{count} indexes ({text})"
