"""Works out what the take-over of one project needs, without changing anything."""

from __future__ import annotations

import os
import shlex
import shutil
import stat
import subprocess
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from attrs import Factory, define, evolve

from edgek.api.digests import FIRST
from edgek.api.grant import host_command
from edgek.api.kinds.persistentvolumeclaim import FOLDER
from edgek.cli.adopt import cluster, docker, links, source, trust
from edgek.cli.adopt.docker import Container
from edgek.cli.adopt.record import IN_DOCKER, Record
from edgek.cli.failure import Failure
from edgek.cli.manifests.compose import local_node
from edgek.cli.manifests.survey import folder_arguments
from edgek.compose.draft import Site, dns_name
from edgek.compose.host import FILE, SPECIAL, Host, Ungranted
from edgek.compose.reading import keys
from edgek.compose.translate import translate
from edgek.document import Doc
from edgek.errors import FieldError, Invalid
from edgek.install.system import STATE, InstallError
from edgek.mounts import folders
from edgek.runtime import image_names
from edgek.runtime.image_names import BY_DIGEST, repository, storable
from edgek.sources.tree import Tree
from edgek.util.humanize import binary_size

MEASURE_S = 10.0  # for one folder, which may be a media library


class Volume(NamedTuple):
    """One of Docker's, with a service that mounts it and the path there."""

    name: str
    path: str
    service: str
    target: str
    size_bytes: int


class Image(NamedTuple):
    id: str  # Docker's
    written: str
    name: str  # in edgek
    size_bytes: int
    volumes: Sequence[str] = ()  # its VOLUMEs


@define
class Plan:
    record: Record  # It is not stored yet.
    found: list[Container]  # all of the project's
    source: source.Source
    images: dict[str, Image] = Factory(dict)  # by service
    volumes: dict[str, Volume] = Factory(dict)  # by the claim that gets it
    folders: dict[str, int | None] = Factory(dict)  # with their sizes
    grants: list[str] = Factory(list)  # commands
    neighbours: list[Container] = Factory(list)  # Docker's others in the project's networks
    notes: list[str] = Factory(list)
    doubts: list[str] = Factory(list)  # A person has to accept these.

    def objects(
        self,
        host: Host,
        warnings: list[FieldError] | None = None,
        ungranted: Ungranted | None = None,
    ) -> list[Doc]:
        """Translate the project, with its images pinned to those that Docker runs."""
        project = self.source.project
        ran = {dns_name(s): i for s, i in self.images.items()}
        declared = {image.written: image.volumes for image in ran.values()}
        host = evolve(host, volumes_of=lambda image, _pull: declared[image])
        site = Site(Tree(), project.folder, local_node(), host)
        written = translate(project, site, [] if warnings is None else warnings, ungranted)
        docs = [it.value for it in written]
        for doc in docs:
            own = (ran[container["name"]] for container, _ in cluster.containers_of([doc]))
            pinned = (i for i in own if i.name != i.written and "@" not in i.written)
            first = [f"{i.written}={i.name.removeprefix(BY_DIGEST)}" for i in pinned]
            if first:
                doc["metadata"].setdefault("annotations", {})[FIRST] = " ".join(first)
        return docs


def make(
    every: Sequence[Container],
    project: str,
    name: str,
    without: Collection[str],
    records: Mapping[str, Record],
) -> Plan:
    """Return the plan for taking over one of Docker's projects.

    `name` is the project's in edgek. Raises Failure if it cannot be adopted."""
    found = [each for each in every if each.project == project]
    old = records.get(project)
    record = Record(project, dns_name(name), found[0].folder)
    record.policies = {each.id: each.policy for each in found}
    record.folders = {each.service: each.folders for each in found}
    running = {each.service for each in found if each.is_running}
    if old and old.state != IN_DOCKER:  # An interrupted attempt has stopped them.
        record.policies |= {id: old.policies[id] for id in record.policies if id in old.policies}
        running |= {*old.running}
        links.refuse_new(old, found)
    record.links = links.present(found)
    record.running = sorted(running)
    record.token = os.urandom(8).hex()
    newest = max(found, key=lambda container: container.doc["Created"])
    for flag, label in (("-f", "config_files"), ("--env-file", "environment_file")):
        record.options += (
            word for path in newest.paths(f"project.{label}") for word in (flag, path)
        )
    _check_namespace(record, old, records)
    images = {i["Id"]: i for i in docker.inspect("image", (each.doc["Image"] for each in found))}
    configs = {id: image["Config"] or {} for id, image in images.items()}
    try:
        plan = Plan(record, found, source.read(newest, found, running, configs, name, without))
        _check_containers(plan, every)
        _name_images(plan, images)
        docs = _find_grants(plan)
        _find_volumes(plan, docs)
        plan.doubts += trust.doubts(plan.source.project, docs, found, every)
    except Invalid as invalid:
        raise Failure("\n".join(map(str, invalid.errors)) or invalid.message) from None
    for service, doc in plan.source.project.doc["services"].items():
        record.needs[service] = {k: on["condition"] for k, on in doc.get("depends_on", {}).items()}
    record.claims = {claim: [v.service, v.target] for claim, v in plan.volumes.items()}
    if differences := plan.source.differences:
        lines = "".join(f"\n  {line}" for line in differences)
        hint = "Pass a variable of your shell as `sudo NAME=VALUE edgek adopt`."
        plan.doubts.append(
            f"The files do not match what runs, and edgek goes by them:{lines}\n{hint}"
        )
    need = room_needed(plan)
    free = shutil.disk_usage(STATE).free
    if need > free:
        plan.doubts.append(f"It needs {binary_size(need)}, but {STATE} has {binary_size(free)}.")
    return plan


def room_needed(plan: Plan) -> int:
    """Return the bytes that the copies of the images and volumes will take."""
    images = {image.id: image.size_bytes for image in plan.images.values()}
    return sum(images.values()) + sum(volume.size_bytes for volume in plan.volumes.values())


def _check_namespace(record: Record, old: Record | None, records: Mapping[str, Record]) -> None:
    """Raise Failure if the namespace has another project, or an outdated copy of the data."""
    name = record.namespace
    hint = "choose another name with -p NAME"
    is_ours = old is not None and old.namespace == name
    others = (r for r in records.values() if r.project != record.project)
    if cluster.workloads(name) or any(other.namespace == name for other in others):
        raise Failure(f"edgek already has a project {name}", hint)
    claims = {} if is_ours else cluster.every("PersistentVolumeClaim", name)
    if claims:
        raise Failure(f"the namespace {name} already has claims, such as {min(claims)}", hint)
    for held in cluster.host(name).folders.values():
        if (held.node, held.path) != (local_node(), held.folder):
            hint = f"Docker's folder is newer, so run `edgek delete namespace {name}` first"
            raise Failure(f"an earlier copy of {held.folder} is {held.where()}", hint)


def _check_containers(plan: Plan, every: Sequence[Container]) -> None:
    """Refuse unhealthy or shared containers, and note neighbours and services left out."""
    kept = plan.source.containers
    project = plan.record.project
    for each in (c for c in kept if c.is_running and c.health in ("unhealthy", "restarting")):
        hint = f"mend it or its `healthcheck`, or add `--without {each.service}`"
        raise Failure(f"{each.service} is {each.health} in Docker, so it would not be ready", hint)
    volumes = {mount["Name"] for each in kept for mount in each.mounts("volume").values()}
    networks = {name for each in kept for name in each.networks}
    for other in (c for c in every if c.project != project):
        if not other.is_running and other.policy != "always":
            continue
        shared = volumes & {mount["Name"] for mount in other.mounts("volume").values()}
        if shared:
            hint = "stop it for good, or share a folder in place of the volume"
            raise Failure(f"the container {other.name} uses its volume {min(shared)} too", hint)
        joined = other.doc["HostConfig"]["NetworkMode"].removeprefix("container:")
        if other.label("project") == project or any(joined in (c.id, c.name) for c in kept):
            raise Failure(f"the container {other.name} depends on it", "stop that first")
        if networks & other.networks:
            plan.neighbours.append(other)
    for service in plan.source.left_out:
        stops = "is stopped, and" if service in plan.record.running else "does not run, so it"
        plan.notes.append(f"{service} {stops} is left out. Its own volumes are not copied.")
    for service in {each.service for each in kept} - {*plan.record.running}:
        plan.notes.append(f"{service} runs once more, as it does with `docker compose up`.")


def _name_images(plan: Plan, images: Mapping[str, Doc]) -> None:
    """Choose the name that each service's image gets in edgek.

    A built image keeps its name, so that the next build can replace it. A pulled one is named
    after its digest, because an imported name hides the registry's tag from every project."""
    has_records = cluster.host(plan.record.namespace).as_docker
    project = plan.source.project
    taken = {(i["name"], i["id"]) for i in cluster.images()}
    for container in plan.source.containers:
        image = images[container.doc["Image"]]
        service = container.service
        written = project.doc["services"][service]["image"]
        name = image_names.full(written.partition("@")[0])
        may_pin = has_records and project.doc["services"][service].get("pull_policy") != "never"
        known = image["RepoDigests"] if may_pin and service not in project.built else ()
        same = (d for d in known or () if repository(d) == repository(name))
        own = next((storable(d) for d in (written, *same) if "@" in d), written)
        if own == written and any(other == name and id != image["Id"] for other, id in taken):
            if not may_pin:
                hint = f"give the image of {service} another name, or run `edgek image rm {name}`"
                raise Failure(f"edgek has another image with the name {name}", hint)
            own = BY_DIGEST + image["Id"]
        volumes = [*((image["Config"] or {}).get("Volumes") or ())]
        plan.images[service] = Image(image["Id"], written, own, image["Size"], volumes)
        taken.add((image_names.full(own), image["Id"]))


def _find_grants(plan: Plan) -> list[Doc]:
    """Add the grants that the project needs to the plan.

    Return the objects as they will be once the grants are given."""
    from edgek.install.grants import ledger  # It loads only on Linux.

    host = cluster.host(plan.record.namespace)
    warnings = [it for it in plan.source.project.warnings if it.hint != keys.BUILD.hint]
    ungranted = Ungranted()
    lacks = cluster.apply(plan.objects(host, ungranted=ungranted), dryRun=True, plan=True)["lacks"]
    needed = list(ungranted.lacking)
    for path, writes in sorted(_binds(plan)):
        if host.kind(path) == SPECIAL or not os.path.exists(path):
            continue
        top = os.path.dirname(path) if host.kind(path) == FILE else path
        is_open = not writes and os.stat(path).st_mode & stat.S_IROTH and not host.is_private(path)
        if not is_open and not host.keeps_owners(path):
            ungranted.add_folder(top)
        if folders.is_personal(Path(top)) or (writes and top == path):
            plan.folders[path] = _size(path, MEASURE_S)
        if writes and top == path and not folders.is_personal(Path(top)):
            plan.notes.append(f"{path} cannot be granted, so edgek may be unable to write there.")
    for top in ungranted.lacking:
        _add_folder_grant(plan, Path(top), is_needed=top in needed)
    if ledger.lacks_docker():
        plan.grants.append(host_command("docker"))
    for lack in (lack for lack in lacks if lack["command"] not in plan.grants):
        if _had_in_docker(shlex.split(lack["command"]), plan.source.containers):
            plan.grants.append(lack["command"])
        elif lack["blocks"] and not folder_arguments(lack):
            raise Failure(f"it needs {lack['what']}", f"run this first: {lack['command']}")
    host = evolve(
        host, claims={*host.claims, *_external(plan)}, granted=(*host.granted, *ungranted.lacking)
    )
    docs = plan.objects(host, warnings)
    plan.notes += dict.fromkeys(map(str, warnings))
    return docs


def _external(plan: Plan) -> Iterator[str]:
    """Yield the claim name of each external volume. Only copying the volume creates that claim."""
    for key, volume in plan.source.project.doc["volumes"].items():
        if volume.get("external"):
            yield dns_name(volume.get("name") or key)


def _add_folder_grant(plan: Plan, path: Path, *, is_needed: bool) -> None:
    """Add the command that grants a folder to the plan, with any doubt about that grant."""
    from edgek.install.grants import folder, ledger

    granted = [entry.grant for entry in ledger.recorded() if not entry.pending]
    command = folders.command(path, keep_owners=True)
    try:
        folder.TYPE.check(folder.describe_keeping(path, granted).grant(), granted)
    except folder.Exposed as risk:
        doubt = f"{risk} Docker has that risk too."
        if risk.closable:
            closable = shlex.quote(str(risk.closable))
            doubt += f" To prevent that, first run `sudo chmod o= {closable}`."
        plan.doubts.append(doubt)
        command += " --trust-edgek"
    except InstallError as error:
        if is_needed:
            raise Failure(f"{path} cannot be granted: {error}") from None
        plan.doubts.append(f"Its services may be unable to use {path}. {error}")
        return
    plan.grants.append(command)


def _binds(plan: Plan) -> Iterator[tuple[str, bool]]:
    """Yield each path of the host that the files mount, and whether it is writable."""
    project = plan.source.project
    for service in project.doc["services"].values():
        for mount in (m for m in service.get("volumes", ()) if m["type"] == "bind"):
            yield os.path.realpath(project.path(mount["source"])), not mount.get("read_only")


def _had_in_docker(words: Sequence[str], kept: Sequence[Container]) -> bool:
    """Return whether one of Docker's containers already had what the command `words` grants.

    Only the grants host-network, host-pid, privileged and device count. Any other command gives
    False, since root does not give a grant merely because the agent asks for it."""
    for config in (each.doc["HostConfig"] for each in kept):
        match words:
            case ["sudo", "edgek", "host", "host-network", *_] if config["NetworkMode"] == "host":
                return True
            case ["sudo", "edgek", "host", "host-pid"] if config["PidMode"] == "host":
                return True
            case ["sudo", "edgek", "host", "privileged"] if config["Privileged"]:
                return True
            case ["sudo", "edgek", "host", "device", path]:
                if any(device["PathOnHost"] == path for device in config["Devices"] or ()):
                    return True
    return False


def _find_volumes(plan: Plan, docs: Sequence[Doc]) -> None:
    """Match each of Docker's volumes with the claim that is mounted at the same path."""
    kept = plan.source.containers
    names = (mount["Name"] for each in kept for mount in each.mounts("volume").values())
    volumes = {volume["Name"]: volume for volume in docker.inspect("volume", names)}
    in_place = {
        d["metadata"]["name"] for d in docs if FOLDER in d["metadata"].get("annotations", ())
    }
    mounted: dict[str, dict[str, Doc]] = {}
    for container, pod in cluster.containers_of(docs):
        sources = {v["name"]: v for v in pod.get("volumes", ())}
        mounts = container.get("volumeMounts")
        mounted[container["name"]] = {
            os.path.normpath(mount["mountPath"]): sources[mount["name"]] for mount in mounts or ()
        }
    for each in kept:
        here = mounted[dns_name(each.service)]
        for target, mount in each.mounts("volume").items():
            volume = volumes[mount["Name"]]
            place = here.get(target, {})
            name = volume["Name"]
            path = volume["Mountpoint"]
            where = f"{each.service}'s {target}"
            claim = place.get("persistentVolumeClaim", {}).get("claimName")
            if volume["Driver"] != "local" or "device" in (volume["Options"] or ()):
                if claim in in_place or place.keys() & {"nfs", "hostPath"}:
                    continue
                hint = "mount its storage on the host, and name that path in the file"
                raise Failure(f"the volume {name} is not a directory of Docker's", hint)
            if claim and claim not in in_place:
                new = Volume(name, path, each.service, target, _size(path, None) or 0)
                if plan.volumes.setdefault(claim, new).name != name:
                    raise Failure(f"two of Docker's volumes would become the claim {claim}")
            elif not os.listdir(path):
                continue
            elif not place and any(Path(target).is_relative_to(top) for top in here):
                hint = f"to keep them, add `- {target}` to the service's `volumes`"
                raise Failure(f"the files in {where} are in an anonymous volume of Docker's", hint)
            else:
                plan.doubts.append(f"The files in {where} stay in Docker's volume {name[:40]}.")


@cache
def _size(path: str, timeout_s: float | None) -> int | None:
    """Return the bytes that a path takes on disk, or None if they cannot be measured in time."""
    argv = ["du", "--summarize", "--one-file-system", "--block-size=1", "--", path]
    with suppress(subprocess.TimeoutExpired, IndexError):
        return int(subprocess.run(argv, capture_output=True, timeout=timeout_s).stdout.split()[0])
    return None
