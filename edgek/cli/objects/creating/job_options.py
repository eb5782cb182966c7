"""What `create job` and `retry` share: options that change the pod, and sending the Job."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count
from typing import Any, NamedTuple

import click

from edgek.api.document import Doc
from edgek.cli.objects.creating.making import make
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.util.humanize import binary_size

FOLLOWED_TTL_S = 10
_NO_DIGEST = "sha256:" + "0" * 64  # stands for the inputs while the Job is only checked

inputs_option = click.option(
    "--inputs",
    metavar="SRC=/PATH",
    multiple=True,
    help="Upload this folder or file, and mount it read-only in the folder /PATH.",
)
env_option = click.option("--env", metavar="NAME=VALUE", multiple=True, help="Set a variable.")
follow_option = click.option(
    "--follow", is_flag=True, help="Show the log or the progress. Exit with 1 on failure."
)


def requests_option(default: str) -> Callable[[Any], Any]:
    text = f"What is reserved for each pod.  {default}"
    return click.option("--requests", metavar="NAME=AMOUNT,...", multiple=True, help=text)


class Inputs(NamedTuple):
    source: str
    mount_path: str


def parse_inputs(words: Sequence[str]) -> list[Inputs]:
    """Raises Failure."""
    found: list[Inputs] = []
    for word in words:
        source, _, path = word.rpartition("=/")
        path = posixpath.normpath("/" + path.lstrip("/"))
        if not source or path == "/":
            raise Failure(f"--inputs: expected SRC=/PATH, got {word}", "for example: .=/in")
        source = os.path.expanduser(source)  # A shell leaves the ~ in --inputs=~/data=/in.
        if not os.path.exists(source):
            raise Failure(f"--inputs: there is no folder or file {source}")
        if any(it.mount_path == path for it in found):
            raise Failure(f"--inputs: {path} is given twice", "give each its own folder")
        found.append(Inputs(source, path))
    return found


def require_replaced(pod: Doc, inputs: Sequence[Inputs]) -> None:
    """Raise Failure if a new folder is given while old inputs stay, as after a typing error."""
    names = {volume["name"] for volume in pod.get("volumes", []) if "inputs" in volume}
    mounts = pod["containers"][0].get("volumeMounts", [])
    old = {posixpath.normpath(it["mountPath"]) for it in mounts if it["name"] in names}
    given = {it.mount_path for it in inputs}
    new = sorted(given - old)
    kept = sorted(old - given)
    if new and kept:
        message = f"--inputs: the Job has its inputs in {', '.join(kept)}, not in {new[0]}"
        raise Failure(message, f"use SRC={kept[0]}; to add a folder, give the Job's own ones too")


def pairs(option: str, form: str, texts: Sequence[str]) -> dict[str, str]:
    """Read lists such as a=1,b=2. Raises Failure."""
    return dict(_pair(option, form, item) for text in texts for item in text.split(","))


def _pair(option: str, form: str, item: str) -> tuple[str, str]:
    name, equals, value = item.partition("=")
    if not name or not equals:
        raise Failure(f"{option}: expected {form}, got {item}")
    return name, value


def change_pod(pod: Doc, *, requests: Sequence[str], env: Sequence[str]) -> None:
    """Set these in the first container, and keep its others. Raises Failure."""
    container = pod["containers"][0]
    for name, amount in pairs("--requests", "NAME=AMOUNT", requests).items():
        resources = container.setdefault("resources", {})
        resources.setdefault("requests", {})[name] = amount
        if "/" in name or _exceeds(amount, resources.get("limits", {}).get(name)):
            resources.setdefault("limits", {})[name] = amount
    for name, value in (_pair("--env", "NAME=VALUE", item) for item in env):
        variables, new = container.get("env", []), {"name": name, "value": value}
        changed = [new if it["name"] == name else it for it in variables]
        container["env"] = changed if new in changed else [*variables, new]


def _exceeds(amount: str, limit: str | None) -> bool:
    from edgek.api.quantity import Quantity

    with suppress(ValueError):  # The agent says what is wrong with the amount.
        return limit is not None and Quantity.parse(amount).milli > Quantity.parse(limit).milli
    return False


def submit(
    job: Doc,
    inputs: Sequence[Inputs],
    *,
    follow: bool,
    namespace: str,
    dry_run: bool,
    form: str,
) -> None:
    """Check the Job, upload its inputs, create it and follow it. Raises Failure."""
    follow = follow and not dry_run
    if follow and job["spec"].get("ttlSecondsAfterFinished", FOLLOWED_TTL_S) < FOLLOWED_TTL_S:
        raise Failure("--follow would miss the result, since this Job's TTL removes it at once")
    pod = job["spec"]["template"]["spec"]
    volumes = {it: _inputs_volume(pod, it.mount_path) for it in inputs}
    if dry_run and form:  # The manifest names the folders, which `edgek apply` uploads.
        for it, volume in volumes.items():
            volume["inputs"] = {"path": it.source}
    elif inputs:
        Client().post(kinds.find("jobs").path(namespace) + "?dryRun=All", job)
        _upload(job["metadata"]["name"], volumes, namespace, dry_run=dry_run)
    (made,) = make([job], namespace=namespace, dry_run=dry_run, form=form)
    if follow:
        from edgek.cli.objects.creating import job_follow

        job_follow.follow(made)


def _inputs_volume(pod: Doc, mount_path: str) -> Doc:
    """Return the volume for the inputs at this path, which is added unless the pod has it."""
    volumes = pod.setdefault("volumes", [])
    mounts = pod["containers"][0].setdefault("volumeMounts", [])
    there = {it["name"] for it in mounts if posixpath.normpath(it["mountPath"]) == mount_path}
    volume: Doc | None = next((v for v in volumes if v["name"] in there and "inputs" in v), None)
    if volume is None:
        if there:
            raise Failure(f"--inputs: {mount_path} already holds a volume", "choose another folder")
        taken = {it["name"] for it in volumes}
        names = ("inputs" if number == 1 else f"inputs-{number}" for number in count(1))
        volume = {"name": next(name for name in names if name not in taken)}
        volumes.append(volume)
        mounts.append({"name": volume["name"], "mountPath": mount_path, "readOnly": True})
    volume["inputs"] = {"digest": _NO_DIGEST}
    return volume


def _upload(name: str, volumes: dict[Inputs, Doc], namespace: str, *, dry_run: bool) -> None:
    from edgek.cli.console import Terminal
    from edgek.procedures.inputs.upload import digest_of, upload

    console, size_bytes, sent_bytes = Terminal(), 0, 0
    for it, volume in volumes.items():
        if dry_run:
            volume["inputs"] = {"digest": digest_of(it.source, console)}
            continue
        uploaded = upload(Client(), namespace, it.source, console)
        volume["inputs"] = {"digest": uploaded.digest}
        size_bytes += uploaded.size_bytes
        sent_bytes += uploaded.sent_bytes
    if not dry_run:
        rest = f" The cluster had the rest of {binary_size(size_bytes)}."
        text = f"{name}: sent {binary_size(sent_bytes)} of inputs."
        console.note(text + (rest if sent_bytes < size_bytes else ""))
