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


def _make_grants(plan: Plan, say: Say) -> None:
    """Run the plan's grant commands, and wait until the agent has taken up the granted folders."""
    granted = []
    for command in plan.grants:
        say(command)
        words = shlex.split(command)[2:]
        if subprocess.run([sys.executable, "-I", "-m", "edgek.cli.main", *words]).returncode:
            raise Failure("it lacks a grant", f"when `{command}` has worked, adopt it again")
        if words[1] == "folder":
            granted += words[2:3]
    cluster.wait(
        lambda: all(map(cluster.host(plan.record.namespace).keeps_owners, granted)),
        GRANT_S,
        "the agent has not taken up the grants",
        "see `sudo edgek doctor`",
    )


def prepare(plan: Plan, state: str, say: Say) -> list[Doc]:
    """Set up what needs no downtime (grants, images and claims). Return the objects to apply."""
    record = plan.record
    _make_grants(plan, say)
    for service, wanted in plan.images.items():
        record.images[service] = [wanted.id, wanted.name, _import_image(wanted, say)]
    record.save(state)  # It makes the namespace the project's.
    docs = plan.objects(cluster.host(record.namespace))
    cluster.apply(docs, dryRun=True)
    mounted = {v.get("persistentVolumeClaim", {}).get("claimName") for v in _pod_volumes(docs)}
    if unused := plan.volumes.keys() - mounted:
        raise Failure(f"no service would mount the claim {min(unused)}", "run this command again")
    claims = [d for d in docs if d["kind"] == "PersistentVolumeClaim"]
    cluster.apply([docs[0], *(d for d in claims if d["metadata"]["name"] in plan.volumes)])
    return docs


def _pod_volumes(docs: list[Doc]) -> Iterator[Doc]:
    """Yield the volumes in the pod templates of these objects."""
    return (volume for _, pod in cluster.containers_of(docs) for volume in pod.get("volumes", ()))


def _import_image(wanted: Image, say: Say) -> str:
    """Copy an image from Docker unless this node has it already, and return its id in edgek."""
    name = image_names.full(wanted.name)
    for known in cluster.images():
        is_here = local_node() in known["nodes"]
        if (known["name"], known["id"]) == (name, wanted.id) and known["imported"] and is_here:
            return wanted.id
    say(f"copying the image {wanted.written}")
    argv = ["docker", "save", wanted.id]
    path = f"{image.PATH}?{urlencode({'name': name})}"
    with (
        subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as saving,
        closing(Client()) as client,
        progress_bar("Sending", wanted.size_bytes) as bar,
    ):

        def chunks() -> Iterator[bytes]:
            """Yield the output of `docker save`, with progress. Raises Failure if it fails."""
            assert saving.stdout is not None
            while chunk := saving.stdout.read(image.CHUNK_BYTES):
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
    record.started = _require_stopped(record)
    for claim, volume in plan.volumes.items():
        say(f"copying the volume {volume.name[:40]} into the claim {claim}")
        _copy_volume(volume, Place("claim", record.namespace, claim, ""))
    if _require_stopped(record) != record.started:
        raise Failure("something has started it in Docker again")
    record.save(ADOPTING)
    say("starting it in edgek")
    docs[0]["metadata"]["annotations"] = {TOKEN: record.token}
    cluster.apply(docs, own_files.collect(plan.source.project, Tree()))


def _require_stopped(record: Record) -> dict[str, str]:
    """Return when each container last started. Raises Failure if any runs or was replaced."""
    containers = docker.of_project(record.project)
    ids = {container.id for container in containers}
    if any(container.is_running for container in containers) or ids != record.policies.keys():
        raise Failure("something else starts or replaces its containers in Docker")
    return {container.id: container.doc["State"]["StartedAt"] for container in containers}


def _copy_volume(volume: Volume, claim: Place) -> None:
    """Replace the contents of a claim with those of a Docker volume.

    What an earlier attempt has left in the claim goes to the trash."""
    query = {"node": local_node(), "archiveBytes": volume.size_bytes}
    with closing(Client()) as client, progress_bar("Copying", volume.size_bytes) as bar:

        def chunks() -> Iterator[bytes]:
            """Yield the volume as a tar archive, and advance the progress bar."""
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
    """Wait until the project stays ready without restarts, and record it as adopted. Return the
    moment since which it is ready, and its warnings. Raises Failure."""
    names = ((d["kind"], d["metadata"]["name"]) for d in cluster.workloads(record.namespace))
    keys = {(kind, record.namespace, name) for kind, name in names}
    deadline = time.monotonic() + timeout_s
    unsettled_s = 0
    ready_at = 0.0
    last_restarts = None
    while True:
        left_s = max(deadline - time.monotonic(), STEADY_S) if timeout_s else 0
        try:
            with closing(Client()) as client:
                warnings = wait_settled(client, left_s, keys, fail_fast=True)
        except Failure as failure:
            last_restarts = None
            unsettled_s += 1
            is_transient = failure.code == UNSETTLED_EXIT or failure.reason in UNREACHABLE
            if not is_transient or unsettled_s > PATIENCE_S or left_s == STEADY_S:
                raise Failure(failure.message) from None  # Its hint is of no use without the pods.
            time.sleep(1)
            continue
        restarts = _restart_counts(record.namespace)
        if restarts == last_restarts:
            record.save(ADOPTED)
            return ready_at, warnings
        last_restarts = restarts
        ready_at = time.monotonic()
        time.sleep(STEADY_S)


def _restart_counts(namespace: str) -> dict[str, list[int]]:
    """Return the restart counts of the containers of each pod in the namespace."""
    return {
        name: [status["restartCount"] for status in pod["status"].get("containerStatuses", ())]
        for name, pod in cluster.every("Pod", namespace).items()
    }
