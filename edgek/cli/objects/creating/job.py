"""`edgek create job` and `edgek create cronjob`."""

from __future__ import annotations

import time
from datetime import datetime
from typing import Any

import click

from edgek.api import sweep
from edgek.api.document import Doc
from edgek.api.indexset import FAILED_INDEXES_MAX, INDEXES_MAX
from edgek.cli import options
from edgek.cli.objects.creating import job_options
from edgek.cli.objects.creating.making import creation_options, make, new_object
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client

_ONLY_WITH_IMAGE = ("completions", "each", "inputs", "requests", "results", "env", "node_selector")


@click.command(
    epilog=options.examples("""
edgek create job hello --image busybox:1 -- echo hello
edgek create job fit --image lab/python:3 --inputs .=/in --each params.txt -- python /in/fit.py
edgek create job fit --image lab/fit:3 --completions 40 --results /out=results --follow -- fit
edgek create job dump-now --from cronjob/dump --follow
""")
)
@click.argument("name")
@click.argument("argv", metavar="[-- PROGRAM [ARGUMENT...]]", nargs=-1, type=click.UNPROCESSED)
@click.option("--image", metavar="IMAGE")
@click.option("--from", "source", metavar="cronjob/NAME", help="Run this CronJob's Job now.")
@click.option(
    "--completions",
    type=click.IntRange(1, INDEXES_MAX),
    metavar="N",
    help="Run N pods, as many at once as fit. Each gets its own $JOB_COMPLETION_INDEX, from 0.",
)
@click.option(
    "--each",
    metavar="FILE",
    type=click.Path(readable=False, allow_dash=True),
    help="Run a pod for each line, with that line as further arguments. - is standard input.",
)
@job_options.inputs_option
@job_options.requests_option("[default for several pods: cpu=1]")
@click.option("--results", metavar="/PATH=CLAIM", help="Copy this folder and the log to a volume.")
@job_options.env_option
@click.option(
    "--node-selector", metavar="KEY=VALUE,...", multiple=True, help="Use hosts with these labels."
)
@job_options.follow_option
@creation_options
def job(
    name: str, argv: tuple[str, ...], image: str | None, source: str | None, **how: Any
) -> None:
    """Create a Job from an image or a CronJob.

    An index that fails is tried twice more, and ends no other. `edgek retry` runs it again later.
    """
    more = {key: how.pop(key) for key in _ONLY_WITH_IMAGE}
    inputs = job_options.parse_inputs(more["inputs"])
    if image and not source:
        doc = new_object("Job", name, spec=_job_spec(name, image, argv, "Never"))
        pod = doc["spec"]["template"]["spec"]
        _add_indexes(doc["spec"], more["completions"], more["each"])
        _add_results(pod, more["results"])
        job_options.change_pod(pod, requests=more["requests"], env=more["env"])
        if labels := job_options.pairs("--node-selector", "KEY=VALUE", more["node_selector"]):
            pod["nodeSelector"] = labels
    elif not source or image or argv:
        raise Failure("give either --image, with an optional program, or --from cronjob/NAME")
    elif typed := next(filter(options.is_typed, more), None):
        raise Failure(
            f"--{typed.replace('_', '-')} cannot be used with --from",
            "set it in the CronJob's jobTemplate",
        )
    else:
        doc = _job_from(source, name, how["namespace"])
    job_options.submit(doc, inputs, **how)


def _add_indexes(spec: Doc, count: int | None, each: str | None) -> None:
    if each is not None:
        from edgek.cli.objects.creating import each_file

        if count is not None:
            raise Failure("give either --each or --completions", "--each runs a pod for each line")
        spec["each"] = each_file.read(each)
        count = len(spec["each"])
    if count is None:
        return
    spec["completionMode"] = "Indexed"
    usual = sweep.defaults(count)
    spec |= {"completions": count, "parallelism": usual.parallelism}
    if usual.backoff_limit_per_index is not None:
        spec["backoffLimitPerIndex"] = usual.backoff_limit_per_index
    if usual.cpu is not None:
        spec["template"]["spec"]["containers"][0]["resources"] = {"requests": {"cpu": usual.cpu}}
    if count > FAILED_INDEXES_MAX:
        spec["maxFailedIndexes"] = FAILED_INDEXES_MAX


def _add_results(pod: Doc, results: str | None) -> None:
    if results is None:
        return
    path, _, claim = results.rpartition("=")
    if not path.startswith("/") or not path.strip("/") or not claim:
        raise Failure(f"--results: expected /PATH=CLAIM, got {results}", "for example: /out=fits")
    pod["containers"][0]["volumeMounts"] = [{"name": "results", "mountPath": path}]
    pod["volumes"] = [{"name": "results", "emptyDir": {}}]
    pod["results"] = {"volume": "results", "claimName": claim}


def _job_from(source: str, name: str, namespace: str) -> Doc:
    word, _, cron_name = source.partition("/")
    if not cron_name or (kind := kinds.find(word)).name != "CronJob":
        raise Failure(f"cannot create a Job from {source}", "use --from cronjob/NAME")
    cron = Client().get(kind.path(namespace, cron_name))
    template = cron["spec"]["jobTemplate"]
    meta = template.get("metadata", {})
    owner = {"apiVersion": kind.api_version, "kind": kind.name, "name": cron_name}
    made = new_object("Job", name, spec=template["spec"])
    made["metadata"] |= {
        "labels": meta.get("labels", {}),
        "annotations": {
            "cronjob.kubernetes.io/instantiate": "manual",
            **meta.get("annotations", {}),
        },
        "ownerReferences": [{**owner, "uid": cron["metadata"]["uid"], "controller": True}],
    }
    return made


@click.command(
    epilog=options.examples("""
edgek create cronjob hello --image busybox:1 --schedule '*/5 * * * *' -- echo hello
edgek create cj dump --image localhost/dump:1 --schedule '30 2 * * *' --time-zone Europe/Berlin
""")
)
@click.argument("name")
@click.argument("argv", metavar="[-- PROGRAM [ARGUMENT...]]", nargs=-1, type=click.UNPROCESSED)
@click.option("--image", required=True, metavar="IMAGE")
@click.option("--schedule", required=True, metavar="LINE", help="Five cron fields, or @daily.")
@click.option("--time-zone", metavar="ZONE", help="The schedule's time zone. Default: UTC.")
@click.option(
    "--restart", type=click.Choice(["OnFailure", "Never"]), default="OnFailure", show_default=True
)
@creation_options
def cronjob(
    name: str,
    argv: tuple[str, ...],
    image: str,
    schedule: str,
    time_zone: str | None,
    restart: str,
    **how: Any,
) -> None:
    """Create a CronJob from an image and a schedule."""
    spec = {"schedule": schedule, "jobTemplate": {"spec": _job_spec(name, image, argv, restart)}}
    if time_zone is not None:
        spec["timeZone"] = time_zone
    make([new_object("CronJob", name, spec=spec)], **how)
    if not how["form"]:
        output.write(f"{describe_schedule(schedule, time_zone, time.time())}\n")


def describe_schedule(line: str, zone: str | None, now: float) -> str:
    """Say in which zone a valid schedule runs, and when next in the reader's local time."""
    from edgek.api import schedule

    where = f"Its schedule is in {zone or 'UTC (--time-zone sets another zone)'}."
    try:
        due = schedule.parse(line, schedule.time_zone(zone)).next(now)
    except ValueError:  # The agent knows the zone, and this machine does not.
        return where
    local = datetime.fromtimestamp(due).astimezone()
    return f"{where} The next run is at {local:%Y-%m-%d %H:%M %Z}, your local time."


def _job_spec(name: str, image: str, argv: tuple[str, ...], restart: str) -> Doc:
    container: Doc = {"name": name.replace(".", "-"), "image": image}
    if argv:
        container["command"] = list(argv)
    return {"template": {"spec": {"restartPolicy": restart, "containers": [container]}}}
