"""Carries out a plan. Each step can be repeated."""

from __future__ import annotations

import shlex
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from urllib.parse import urlencode

from edgek.cli.adopt import cluster, docker
from edgek.cli.adopt.plan import Image, Plan, Volume
from edgek.cli.adopt.record import ADOPTED, ADOPTING, TOKEN, Record
from edgek.cli.client.http import Client
from edgek.cli.cluster.join import UNREACHABLE
from edgek.cli.failure import Failure
from edgek.cli.host import image
from edgek.cli.inspect.settling import UNSETTLED_EXIT, wait_settled
from edgek.cli.manifests.compose import local_node
from edgek.cli.output.bar import progress_bar
from edgek.cli.volumes import session, snapshots
from edgek.cli.volumes.places import Place
from edgek.compose import own_files
from edgek.document import Doc
from edgek.runtime import image_names
from edgek.sources.tree import Tree
from edgek.storage import archive

GRANT_S = 30.0  # for the agent to publish a grant
PATIENCE_S = 30  # in all, with an Unsettled project: a service may fail until its database is up
STEADY_S = 3.0  # A service without a health check is ready even if it is about to fail.
Say = Callable[[str], None]


def prepare(plan: Plan, state: str, say: Say) -> list[Doc]:
    """Do all that needs no downtime, and return the objects to apply."""
    record, granted = plan.record, []
    for command in plan.grants:
        say(command)
        words = shlex.split(command)[2:]
        if subprocess.run([sys.executable, "-I", "-m", "edgek.cli.main", *words]).returncode:
            raise Failure("it lacks a grant", f"when `{command}` has worked, adopt it again")
        granted += words[2:3] * (words[1] == "folder")
    cluster.wait(
        lambda: all(map(cluster.host(record.namespace).keeps_owners, granted)),
        GRANT_S,
        "the agent has not taken up the grants",
        "see `sudo edgek doctor`",
    )
    for service, each in plan.images.items():
        record.images[service] = [each.id, each.name, _import(each, say)]
    record.save(state)  # It makes the namespace the project's.
    docs = plan.objects(cluster.host(record.namespace))
    cluster.apply(docs, dryRun=True)
    mounted = {v.get("persistentVolumeClaim", {}).get("claimName") for v in _volumes(docs)}
    if unused := plan.volumes.keys() - mounted:
        raise Failure(f"no service would mount the claim {min(unused)}", "run this command again")
    claims = [d for d in docs if d["kind"] == "PersistentVolumeClaim"]
    cluster.apply([docs[0], *(d for d in claims if d["metadata"]["name"] in plan.volumes)])
    return docs


def _volumes(docs: list[Doc]) -> Iterator[Doc]:
    return (volume for _, pod in cluster.containers_of(docs) for volume in pod.get("volumes", ()))


def _import(wanted: Image, say: Say) -> str:
    """Return the id that the image has in edgek."""
    name = image_names.full(wanted.name)
    for known in cluster.images():
        is_here = local_node() in known["nodes"]
        if (known["name"], known["id"]) == (name, wanted.id) and known["imported"] and is_here:
            return wanted.id
    say(f"copying the image {wanted.written}")
    argv, path = ["docker", "save", wanted.id], f"{image.PATH}?{urlencode({'name': name})}"
    with (
        subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as saving,
        closing(Client()) as client,
        progress_bar("Sending", wanted.size_bytes) as bar,
    ):

        def chunks() -> Iterator[bytes]:
            while saving.stdout and (chunk := saving.stdout.read(image.CHUNK_BYTES)):
                bar.advance(len(chunk))
                yield chunk
            if saving.wait():
                raise Failure(f"`docker save` failed for {wanted.written}")

        try:
            return str(client.upload(path, chunks()).json()["items"][0]["id"])
        finally:
            saving.terminate()


def switch(plan: Plan, docs: list[Doc], say: Say) -> None:
    """Stop the project in Docker and start it in edgek."""
    record = plan.record
    record.save(ADOPTING)
    say("stopping it in Docker")
    docker.stop(plan.found, record.needs)
    record.started = _stopped(record)
    for claim, volume in plan.volumes.items():
        say(f"copying the volume {volume.name[:40]} into the claim {claim}")
        _copy(volume, Place("claim", record.namespace, claim, ""))
    if _stopped(record) != record.started:
        raise Failure("something has started it in Docker again")
    record.save(ADOPTING)
    say("starting it in edgek")
    docs[0]["metadata"]["annotations"] = {TOKEN: record.token}
    cluster.apply(docs, own_files.collect(plan.source.project, Tree()))


def _stopped(record: Record) -> dict[str, str]:
    """Return when each container last started. Raises Failure if one runs."""
    found = docker.of_project(record.project)
    if any(each.is_running for each in found) or {c.id for c in found} != record.policies.keys():
        raise Failure("something else starts or replaces its containers in Docker")
    return {each.id: each.doc["State"]["StartedAt"] for each in found}


def _copy(volume: Volume, claim: Place) -> None:
    """What an earlier attempt has left in the claim goes to the trash."""
    query = {"node": local_node(), "archiveBytes": volume.size_bytes}
    with closing(Client()) as client, progress_bar("Copying", volume.size_bytes) as bar:

        def chunks() -> Iterator[bytes]:
            for data in archive.pack(volume.path):
                bar.advance(len(data))
                yield data

        try:
            path = snapshots.url("import", claim, replace="true", **query)
            done = session.upload(client, path, chunks())
        except archive.Refused as refused:
            raise Failure(str(refused)) from None
    if done["op"] == "error":
        remedy = f"give the files in {volume.path} owners below 65536"
        raise Failure(done["message"].replace("choose another with --chown", remedy), done["hint"])


def await_ready(record: Record, timeout_s: float) -> tuple[float, list[str]]:
    """Return the moment since which the project is ready, and its warnings. Raises Failure."""
    names = ((d["kind"], d["metadata"]["name"]) for d in cluster.workloads(record.namespace))
    keys = {(kind, record.namespace, name) for kind, name in names}
    end, unsettled_s, ready_at, runs = time.monotonic() + timeout_s, 0, 0.0, None
    while True:
        left_s = max(end - time.monotonic(), STEADY_S) if timeout_s else 0
        try:
            with closing(Client()) as client:
                warnings = wait_settled(client, left_s, keys, fail_fast=True)
        except Failure as failure:
            runs, unsettled_s = None, unsettled_s + 1
            is_passing = failure.code == UNSETTLED_EXIT or failure.reason in UNREACHABLE
            if not is_passing or unsettled_s > PATIENCE_S or left_s == STEADY_S:
                raise Failure(failure.message) from None  # Its hint is of no use without the pods.
            time.sleep(1)
            continue
        if runs == (runs := _runs(record.namespace)):
            record.save(ADOPTED)
            return ready_at, warnings
        ready_at = time.monotonic()
        time.sleep(STEADY_S)


def _runs(namespace: str) -> dict[str, list[int]]:
    return {
        name: [each["restartCount"] for each in pod["status"].get("containerStatuses", ())]
        for name, pod in cluster.every("Pod", namespace).items()
    }
