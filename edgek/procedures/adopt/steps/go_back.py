"""Gives projects back to Docker with their current data. Each step can be repeated.

It does not read the projects' files, which pods may have written.
"""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import cast

from edgek.api.codec import structure_lenient
from edgek.api.document import Doc, annotations_of
from edgek.api.kinds.gitsource import CREATOR
from edgek.api.kinds.persistentvolume import NODE
from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_CLASS
from edgek.api.kinds.restorepoint import BEFORE_UPDATE, ProjectHistory, RestorePoint
from edgek.api.stored import digests, point_requests
from edgek.api.stored.update_record import as_run
from edgek.api.workload import Workload
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import volume_moves
from edgek.client.routes.volumes import BASE, FilesAddress, exported
from edgek.client.watching import Deadline, condition_is
from edgek.host.install.record import remove
from edgek.host.runtime import image_names
from edgek.procedures.adopt.checks import links
from edgek.procedures.adopt.common import cluster, messages
from edgek.procedures.adopt.common.messages import Say
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import (
    ADOPTING,
    GOING_BACK,
    IN_DOCKER,
    STARTING_DOCKER,
    AdoptionRecord,
)
from edgek.procedures.manifests import projects
from edgek.procedures.manifests.compose import local_node
from edgek.projects.compose.draft import SERVICE, dns_name
from edgek.projects.compose.host import Held
from edgek.storage import archive, programs
from edgek.util import atomic
from edgek.util.humanize import binary_size

START_S = 1.0  # A proxy that cannot resolve a name ends within this time.
Step = Callable[[AdoptionRecord, Sequence[Container], Console], None]


def edgek_has_data(record: AdoptionRecord) -> bool:
    """Return whether the project's current data is in edgek's claims rather than in Docker."""
    if record.state == ADOPTING:  # The agent need not be asked before the volumes are copied.
        return record.may_be_applied and cluster.was_applied(record)
    return record.state not in (IN_DOCKER, STARTING_DOCKER)


def doubts(record: AdoptionRecord) -> Iterator[str]:
    """Yield the risks of going back, for the user to accept. Raises Failure if it is impossible."""
    containers = _containers(record)
    links.refuse_new(record, containers)
    _refuse_missing_disks(containers)
    docker.require_free_names(containers)
    for container in containers:
        recorded = record.folders.get(container.service, container.folders)
        if container.folders != recorded:
            now = ", ".join(container.folders) or "nothing"
            before = ", ".join(recorded) or "nothing"
            yield f"{container.name} now mounts {now}, and no longer {before}."
    if not edgek_has_data(record):
        _refuse_pods(record.namespace)
        return
    _check_hosts(record.namespace)
    yield from _doubts_about_points(record.namespace)
    workloads = cluster.workloads(record.namespace)
    for workload in workloads:
        annotations = annotations_of(workload)
        if CREATOR in annotations:
            hint = "take it out of that repository first"
            raise Failure(f"the GitSource {annotations[CREATOR]} would start it again", hint)
    if names := record.started_again(containers):
        yield f"Docker has run {', '.join(names)} since. What it wrote to volumes is set aside."
    yield from _doubts_about_claims(record, containers)
    if record.state == GOING_BACK:
        return
    if changed := _changed_images(record, containers, workloads):
        yield (
            f"Docker's image of {', '.join(changed)} may not be the one that last wrote the data. "
            "An older program can fail on newer data, or damage it."
        )


def _refuse_pods(namespace: str) -> None:
    """Raise Failure if edgek runs a project whose data is Docker's, as after an interrupted move
    and `edgek compose up`. Docker must get the project even if the agent does not answer."""
    try:
        writers = _writers(namespace)
    except Failure:
        return
    if writers:
        raise Failure(
            f"something else has started it in edgek, as {writers[0]['metadata']['name']}, "
            "and Docker would write to the same folders",
            "run `edgek compose down` in its folder. Docker keeps its own volumes, so save what "
            "the claims have gained with `edgek volume export`. Then run this command again",
        )


def _refuse_missing_disks(containers: Sequence[Container]) -> None:
    """Raise Failure if Docker would start a container on the empty mount point of a disk."""
    from edgek.host.install.grants import ledger  # These load only on Linux.
    from edgek.host.mounts.folders import Folders
    from edgek.host.mounts.seen_disks import SeenDisks
    from edgek.procedures.hosts.network_grants import read_settings
    from edgek.storage.local.host_disks import missing_disk

    granted = Folders(entry.grant for entry in ledger.recorded())
    seen = SeenDisks(read_settings().state_dir)
    for path in sorted({Path(os.path.realpath(f)) for each in containers for f in each.folders}):
        if problem := missing_disk(path, granted.holding(path), seen):
            raise Failure(problem)


def _doubts_about_points(namespace: str) -> Iterator[str]:
    """Warn of restore points that have the only copy of rewound writes, or that a person took.

    Raises Failure during a restore, because Docker would get data that is partly replaced."""
    for doc in cluster.every(ProjectHistory.KIND, namespace).values():
        history = cast("ProjectHistory", structure_lenient(doc))
        attempt = point_requests.attempt_of(history)
        is_led = attempt is not None and attempt.group is not None and attempt.group.is_led
        if is_led or point_requests.open_requests(history):
            hint = "try again when `edgek status` shows that it has ended"
            raise Failure(f"a restore or a snapshot of {namespace} is under way", hint)
    points = cluster.every(RestorePoint.KIND, namespace).values()
    names = [doc["metadata"]["name"] for doc in points if doc["spec"]["reason"] != BEFORE_UPDATE]
    if names:
        yield f"Its restore points are deleted, among them {', '.join(names)}."


def _doubts_about_claims(record: AdoptionRecord, containers: Sequence[Container]) -> Iterator[str]:
    """Yield a warning for each claim whose data cannot go back, and if Docker lacks the room."""
    claims = cluster.every("PersistentVolumeClaim", record.namespace)
    for name in sorted(record.claims.keys() - claims.keys()):
        yield f"The claim {name} is gone, so Docker gets its data of the day of the take-over."
    for name, claim in claims.items():
        if name not in record.claims and FOLDER not in annotations_of(claim):
            yield f"The claim {name} has no volume in Docker, so its data stays in edgek."
    if record.claims:
        report = cluster.get(f"{BASE}/status?namespace={record.namespace}")["items"]
        need = sum(item["usedBytes"] or 0 for item in report if item["claim"] in record.claims)
        place = _volume_directory(record, min(record.claims), containers).parent
        free = shutil.disk_usage(place).free
        if need > free:
            yield f"Its volumes need {binary_size(need)}, but {place} has {binary_size(free)}."


def _changed_images(
    record: AdoptionRecord, containers: Sequence[Container], docs: Sequence[Doc]
) -> list[str]:
    """Return the services whose image has changed since the take-over, in edgek or in Docker."""
    names = {}  # by container: the name under which adopting would have imported its image
    for doc in docs:
        workload = cast("Workload", structure_lenient(doc))
        pinned = digests.run_by(as_run(workload).template(), digests.record_of(workload))
        for container, _ in cluster.containers_of([doc]):
            image = container["image"]
            digest = pinned.get(image, [image.partition("@")[2]])[0]
            names[container["name"]] = image_names.BY_DIGEST + digest if digest else image
    known = {(image["name"], image["id"]) for image in cluster.images()}
    return [
        service
        for service, (docker_id, name, id) in record.images.items()
        # An own image keeps its name, and the record of digests holds its id.
        if names.get(dns_name(service)) not in (name, image_names.BY_DIGEST + id)
        or not (name.startswith(image_names.BY_DIGEST) or (image_names.full(name), id) in known)
        or any(
            container.service == service and container.doc["Image"] != docker_id
            for container in containers
        )
    ]


def _containers(record: AdoptionRecord) -> list[Container]:
    """Return the recorded containers, or those that a person has made in their place."""
    containers = docker.of_project(record.project)
    wanted = set(record.running)
    if record.volumes is None:
        wanted.update(service for service, _ in record.claims.values())
    if gone := wanted - {container.service for container in containers}:
        create = ["docker", "compose", "-p", record.project, *record.options, "create"]
        command = shlex.join([*create, *sorted(gone)])
        hint = f"check the project's files, which pods may have changed, and run: {command}"
        raise Failure(f"Docker no longer has a container for {', '.join(sorted(gone))}", hint)
    for claim in record.claims:
        _volume_directory(record, claim, containers)
    return containers


def _volume_directory(record: AdoptionRecord, claim: str, containers: Sequence[Container]) -> Path:
    """Return the directory of the Docker volume that gets a claim's data. Raises Failure."""
    service, target = record.claims[claim]
    if record.volumes is None:
        own = (each.mounts("volume") for each in containers if each.service == service)
        names = [mounts[target]["Name"] for mounts in own if target in mounts]
        hint = "give it one again, and run `docker compose create`"
    else:
        name = record.volumes[claim]
        names = [name] if name in docker.volume_directories() else []
        hint = f"run `docker volume create {name}`, and then this command again"
    for volume in docker.inspect("volume", names):
        if volume["Driver"] == "local" and "device" not in (volume["Options"] or ()):
            return Path(volume["Mountpoint"])
    raise Failure(f"in Docker, {service} has no volume at {target} for the claim {claim}", hint)


def _absent_nodes() -> set[str]:
    """Return the names of the nodes that are not Ready."""
    return {name for name, node in cluster.every("Node").items() if not condition_is(node, "Ready")}


def _check_hosts(namespace: str) -> None:
    """Raise Failure if a claim of the namespace is on another node that is not Ready."""
    volumes = cluster.every("PersistentVolume")
    away = _absent_nodes() - {local_node()}
    for name, claim in cluster.every("PersistentVolumeClaim", namespace).items():
        volume = volumes.get(claim["spec"].get("volumeName"), {"metadata": {}})
        node = annotations_of(volume).get(NODE)
        if node in away:
            hint = f"bring it back, or go on from a copy: edgek volume recover {namespace}/{name}"
            raise Failure(f"the claim {name} is on node {node}, which does not answer", hint)


def carry_out(records: Sequence[AdoptionRecord], timeout_s: float, console: Console) -> None:
    """Stop all these projects in edgek, bring their data back, and then start them in Docker.

    A project that fails is reported and does not hold up the others. Its state tells of that."""
    failed = set[str]()
    found: dict[str, list[Container]] = {}
    for record in records:
        with messages.reporting(console, failed, record.project):
            found[record.project] = _containers(record)

    def attempt(step: Step, record: AdoptionRecord) -> None:
        if record.project not in failed:
            with messages.reporting(console, failed, record.project):
                step(record, found[record.project], console)

    take_from_edgek = partial(_take_from_edgek, timeout_s=timeout_s)
    for step in (_keep_docker_stopped, _stop_in_edgek, take_from_edgek, _let_go):
        for record in records:
            attempt(step, record)
    with ThreadPoolExecutor(len(records) or 1) as pool:
        list(pool.map(partial(attempt, _start_in_docker), records))
    if len(records) > 1:
        time.sleep(START_S)
        for record in records:
            attempt(_start_failed_again, record)
    for record in records:
        if record.state == IN_DOCKER:
            _close_firewall(record, console)


def _keep_docker_stopped(
    record: AdoptionRecord, containers: Sequence[Container], console: Console
) -> None:
    """Record that a project goes back, and make sure that Docker does not run it meanwhile."""
    if record.state != STARTING_DOCKER:
        record.policies = {
            container.id: record.policies.get(container.id, container.policy)
            for container in containers
        }
        record.save(GOING_BACK if edgek_has_data(record) else record.state)
        cluster.show_state(record, console)
        # An interrupted `docker stop` may still be under way.
        docker.stop(containers, record.needs)


def _stop_in_edgek(
    record: AdoptionRecord, _containers: Sequence[Container], console: Console
) -> None:
    """Tell edgek to stop a project, if it has started it."""
    if record.state == GOING_BACK:
        messages.say(console, record.project, "stopping it in edgek")
        _stop_pods(record.namespace)


def _take_from_edgek(
    record: AdoptionRecord, containers: Sequence[Container], console: Console, timeout_s: float
) -> None:
    """Wait until no pod of a project writes, and give its data to Docker."""
    if record.state == GOING_BACK:
        namespace = record.namespace
        hint = f"see `edgek get pods -n {namespace}`; remove a project from /etc/edgek first"
        failure = Failure("pods still use its data", hint)
        cluster.wait(lambda: not _writers(namespace), timeout_s, failure)
        _bring_data(record, containers, console, timeout_s)
    record.save(STARTING_DOCKER)


def _let_go(record: AdoptionRecord, containers: Sequence[Container], console: Console) -> None:
    """Name a project's containers as before and release its claims, unless pods run or Docker
    would follow a link of theirs."""
    _refuse_pods(record.namespace)
    # No pod of the group writes any more, and no reboot would start its containers yet.
    links.refuse_new(record, containers)
    docker.restore_names(containers)
    release(record, partial(messages.say, console, record.project))


def _start_in_docker(
    record: AdoptionRecord, containers: Sequence[Container], console: Console
) -> None:
    """Give a project's containers their restart policies, and start those that ran."""
    if record.running:
        messages.say(console, record.project, "starting it in Docker")
    policies = {c.id: record.policies[c.id] for c in containers if c.id in record.policies}
    docker.set_policies(policies)
    ran_before = [container for container in containers if container.service in record.running]
    docker.start(ran_before, record.needs)
    record.save(IN_DOCKER)
    cluster.show_state(record, console)


def _start_failed_again(
    record: AdoptionRecord, containers: Sequence[Container], _: Console
) -> None:
    """Start the containers that have failed, perhaps because another project was not up yet."""
    ids = {container.id for container in containers if container.service in record.running}
    ended = (c for c in docker.of_project(record.project) if c.id in ids and not c.is_running)
    docker.start([c for c in ended if c.doc["State"].get("ExitCode")], record.needs)


def _close_firewall(record: AdoptionRecord, console: Console) -> None:
    """Take back what the firewall was opened for a project."""
    from edgek.procedures.adopt.needs import firewall  # It loads only on Linux.

    firewall.take_back(record.project, console, record.namespace)


def release(record: AdoptionRecord, say: Say) -> None:
    """Delete the claims whose data is Docker's, so that edgek neither starts on a stale copy nor
    restores a folder under Docker's containers. A folder keeps its files, and a copy goes to the
    trash. Docker must get the project even if the agent does not answer."""
    namespace = record.namespace
    try:
        names = {*record.claims, *(held.name for held in cluster.host(namespace).folders.values())}
        replicas = cluster.every("VolumeReplica", namespace).values()
        to_delete = [replica for replica in replicas if replica["spec"]["claimName"] in names]
        claims = cluster.every("PersistentVolumeClaim", namespace)
        to_delete += [claim for key, claim in claims.items() if key in names]
        for volume in cluster.every("PersistentVolume").values():
            owner = volume["spec"].get("claimRef") or {}
            is_folder = volume["spec"].get("storageClassName") == FOLDER_CLASS
            if owner.get("namespace") == namespace and owner.get("name") in names and is_folder:
                to_delete.append(volume)
        # Docker may run any version on the data, so the history would no longer describe it.
        to_delete += cluster.every(RestorePoint.KIND, namespace).values()
        to_delete += cluster.every(ProjectHistory.KIND, namespace).values()
        cluster.delete(to_delete)
    except Failure as failure:
        say(f"its claims are stale ({failure.message}), so run: edgek delete namespace {namespace}")


def _stop_pods(namespace: str) -> None:
    """Delete the project's workloads, Services, routes, ConfigMaps and policies."""
    with closing(Client()) as client:
        cluster.delete(list(projects.present(client, namespace)))
    stored = cluster.every("Middleware", namespace)  # Those in place of Traefik's have no label.
    cluster.delete([stored[name] for name in stored if name.endswith((".docker", ".file"))])


def _writers(namespace: str) -> list[Doc]:
    """Return the workloads and pods that could write to the project's data. A pod on an absent node
    counts only if it mounts NFS."""
    workloads = cluster.workloads(namespace)
    writers = [doc for doc in workloads if not doc["metadata"].get("deletionTimestamp")]
    away = _absent_nodes() - {local_node()}
    for pod in cluster.every("Pod", namespace).values():
        sources = {key for volume in pod["spec"].get("volumes", ()) for key in volume}
        is_own = SERVICE in (pod["metadata"].get("labels") or {})
        is_near = pod["spec"].get("nodeName") not in away or "nfs" in sources
        if is_near and (is_own or "persistentVolumeClaim" in sources):
            writers.append(pod)
    return writers


def _bring_folders(namespace: str, say: Say, timeout_s: float, console: Console) -> None:
    """Move each of the project's folders back to its original path on this node."""
    node = local_node()

    def elsewhere() -> list[Held]:
        """Return the folder claims whose data is not at its original path on this node."""
        held = cluster.host(namespace).folders.values()
        return [claim for claim in held if (claim.node, claim.path) != (node, claim.folder)]

    _check_hosts(namespace)
    for held in elsewhere():
        if held not in elsewhere():
            continue  # It came with another claim of its pod.
        say(f"bringing {held.folder} back from node {held.node}")
        with closing(Client()) as client:
            asked = volume_moves.ask(
                client, "POST", namespace, [held.name], node=node, companions="true"
            )
            for line in volume_moves.finish(client, namespace, asked, Deadline(0), console):
                console.say(line)
    failure = Failure("a folder is not back in its place", f"see `edgek data -n {namespace}`")
    cluster.wait(lambda: not elsewhere(), timeout_s, failure)


def _bring_data(
    record: AdoptionRecord, containers: Sequence[Container], console: Console, timeout_s: float
) -> None:
    """Put the project's folders back in place, and copy its claims into Docker's volumes."""
    namespace = record.namespace
    say = partial(messages.say, console, record.project)
    _bring_folders(namespace, say, timeout_s, console)
    for claim in record.claims.keys() & cluster.every("PersistentVolumeClaim", namespace).keys():
        say(f"copying the claim {claim} into Docker's volume")
        directory = _volume_directory(record, claim, containers)
        kept = _replace_directory(directory, FilesAddress("claim", namespace, claim, ""), console)
        say(f"what the volume had is kept in {kept}")
    if _writers(namespace):
        raise Failure("something has started it in edgek again", "remove it from /etc/edgek")


def _replace_directory(directory: Path, claim: FilesAddress, console: Console) -> Path:
    """Replace a directory with a copy of a claim, and return where the old directory is kept.

    Only root can reach the directory above, and the archive's links are created last."""
    new = directory.with_name(f"{directory.name}.edgek-partial")
    remove(new)
    argv = [*programs.python_module(archive.__name__), "unpack", str(new)]
    try:
        with (
            tempfile.TemporaryFile() as log,
            subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=log, stderr=log) as unpacking,
            console.bar() as bar,
            closing(exported(claim, {"freeze": 0}, {}, bar.show)) as chunks,
        ):
            assert unpacking.stdin is not None
            with suppress(BrokenPipeError), unpacking.stdin:
                unpacking.stdin.writelines(chunks)
            if unpacking.wait():
                log.seek(0)
                raise Failure(f"write {new}: {log.read().decode(errors='replace').strip()}")
    except BaseException:  # Also after Ctrl-C, the partial copy must not fill Docker's disk.
        remove(new)
        raise
    kept = directory.with_name(f"{directory.name}.before-{time.strftime('%Y%m%d-%H%M%S')}")
    with suppress(FileNotFoundError):  # An interrupted attempt has set it aside.
        os.rename(directory, kept)
    os.rename(new, directory)
    atomic.sync_directory(directory.parent)
    return kept
