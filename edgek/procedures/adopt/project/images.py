"""Chooses the names that Docker's images get in edgek, and copies the images.

Docker's two stores describe an image differently. In the classic one, its id is the digest of its
configuration, as in Podman, and only a pulled image has RepoDigests. In containerd's, the id is the
digest of its index, every tag has a RepoDigest, and the size is that of the compressed layers.

A pulled image is imported under its digest, so two projects keep their own versions of one tag. It
counts as pulled only if Docker has it from the repository in its name. Any other keeps its name,
and no registry is asked for it. Its first build in edgek can give another image than Docker
Compose's from the same files, and so restart the service.
"""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import tarfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from typing import IO, NamedTuple
from urllib.parse import urlencode

from edgek.api.document import Doc
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes.cluster import BASE
from edgek.controllers.scheduling.images import runs
from edgek.host.runtime import image_names
from edgek.host.runtime.image_names import BY_DIGEST, repository, storable
from edgek.images.architectures import OWN, normalised
from edgek.procedures.adopt.common import cluster, messages
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import AdoptionRecord
from edgek.procedures.manifests.compose import local_node
from edgek.projects.compose.project import Project

CHUNK_BYTES = 256 << 10
_SOURCE = "containerd.io/distribution.source."  # followed by a registry's host, without its port


class Image(NamedTuple):
    id: str  # Docker's
    written: str
    name: str  # in edgek
    size_bytes: int  # unpacked
    volumes: Sequence[str] = ()  # its VOLUMEs
    is_pulled: bool = False


class _Archive(NamedTuple):
    """What the tables at the end of `docker save` say about an image."""

    id: str  # Podman's
    sources: Sequence[str]  # the repositories that it was pulled from or pushed to
    is_whole: bool  # A pull skips a layer that the store has with another compression.


_archives: dict[str, _Archive] = {}  # by Docker's id


def find(name: str) -> Doc | None:
    """Return what Docker says about the image with a name or an id, or None if it lacks that."""
    try:
        return docker.inspect("image", [name])[0]
    except Failure as failure:
        if "no such image" not in failure.message.lower():
            raise
    return None


def describe(containers: Sequence[Container]) -> dict[str, Doc]:
    """Return what Docker says about the containers' images, by id. Raises Failure if one is gone.

    With containerd's store, older versions drop an image in use when its tag moves to another."""
    found = {}
    for id, container in {each.doc["Image"]: each for each in containers}.items():
        about = find(id)
        if about is None:
            name = container.doc["Config"]["Image"]
            raise Failure(
                f"Docker no longer has the image that {container.service} runs, because {name} "
                "was built or pulled again since",
                f"start the present image in Docker first: {_recreation(container)}",
            )
        found[id] = about
    return found


def run_by(containers: Sequence[Container]) -> dict[str, Doc]:
    """Return the same as `describe`, but by service."""
    described = describe(containers)
    return {each.service: described[each.doc["Image"]] for each in containers}


def _recreation(container: Container) -> str:
    """Say how to replace a container with one of its tag's present image."""
    if not all(map(os.path.isfile, container.paths("project.config_files"))):
        return "update the stack in Portainer"
    words = ["docker", "compose", "-p", container.project, *container.file_options()]
    return shlex.join([*words, "up", "-d", container.service])


def choose(
    project: Project,
    described: Mapping[str, Doc],
    every: Sequence[Container],
    console: Console,
) -> dict[str, Image]:
    """Return each service's image, with the name that it gets in edgek. Raises Failure.

    One's own image keeps its name, so that the next build can replace it. A pulled one is named
    after its digest, because an imported name hides the registry's tag from every project.
    `described` has Docker's images by service, and `every` are all of its containers."""
    known = cluster.images()
    chosen = {}
    for key, about in described.items():
        service = project.doc["services"][key]
        written = service["image"]
        built_for = normalised(about.get("Architecture", ""))
        if not runs(OWN, built_for):
            hint = f"edgek emulates no processor, so add `--without {key}`"
            raise Failure(f"the image {written} is for {built_for}, and this host is {OWN}", hint)
        may_pin = service.get("pull_policy") != "never"
        may_be_pulled = may_pin and key not in project.built
        name = None
        if "@" in written:
            name = storable(written)
        elif may_be_pulled and (digest := _registry_digest(about, written, console)):
            name = BY_DIGEST + digest
        chosen[key] = Image(
            about["Id"],
            written,
            name or _own_name(about["Id"], written, known, every, console, may_pin=may_pin),
            _unpacked_bytes(about),
            [*((about["Config"] or {}).get("Volumes") or ())],
            is_pulled=name is not None,
        )
    return chosen


def _registry_digest(about: Doc, written: str, console: Console) -> str:
    """Return an image's digest in the registry that its name gives, or "" if it was never there."""
    wanted = repository(written)
    if not docker.uses_containerd():
        same = (each for each in about["RepoDigests"] or () if repository(each) == wanted)
        return next(same, "").partition("@")[2]
    if identity := about.get("Identity"):  # Newer versions say it, which spares reading the image.
        sources = [pull["Repository"] for pull in identity.get("Pull") or ()]
    else:
        sources = _labelled_sources(about["Id"]) or [*_archive(about["Id"], console).sources]
    return str(about["Id"]) if _without_port(wanted) in map(_without_port, sources) else ""


def _labelled_sources(id: str) -> list[str]:
    """Return an image's repositories as the system's containerd lists them, or none if it cannot.

    That takes a moment, where reading the image takes as long as copying it."""
    argv = ["ctr", "--connect-timeout=1s", "--namespace=moby", "content", "ls", f"digest=={id}"]
    try:
        table = subprocess.run(argv, capture_output=True, text=True, timeout=10).stdout
    except OSError, subprocess.TimeoutExpired:
        return []
    # Commas separate the labels, and also the paths in one label.
    labels = re.findall(rf"{re.escape(_SOURCE)}([^=]+)=(\S+?)(?=,[^,=]+=|\s|$)", table)
    return [f"{host}/{path}" for host, paths in labels for path in paths.split(",")]


def _without_port(name: str) -> str:
    """Return a repository's full name as containerd records it."""
    return repository(re.sub(r"^([^/]+):\d+/", r"\1/", name))


def _own_name(
    id: str,
    written: str,
    known: Sequence[Doc],
    every: Sequence[Container],
    console: Console,
    *,
    may_pin: bool,
) -> str:
    """Return the name for an image of no registry: its own, unless another import has that.

    Of the images that Docker runs under one name, that of the newest container gets it."""
    name = image_names.full(written)
    rivals = [
        each
        for each in every
        if each.project
        and each.is_running
        and image_names.full(each.doc["Config"]["Image"]) == name
    ]
    newest = max(rivals, key=lambda container: container.doc["Created"], default=None)
    holders = [each for each in known if each["name"] == name]
    if not holders:
        if newest is None or newest.doc["Image"] == id:
            return written
        raise Failure(
            f"{newest.name} runs a newer image with the name {written}",
            f"adopt {newest.project} first, or start that image here too: `docker compose up -d`",
        )
    if any(each["id"] == _podman_id(id, console) for each in holders):
        return written
    # Only an imported name keeps `edgek update` from asking a registry for it.
    if may_pin and all(each["imported"] for each in holders):
        return BY_DIGEST + id
    hint = f"give yours another name, or run `edgek image rm {name}`"
    raise Failure(f"edgek has another image with the name {name}", hint)


def _podman_id(id: str, console: Console) -> str:
    """Return the id that one of Docker's images has once it is copied."""
    return _archive(id, console).id if docker.uses_containerd() else id


def _unpacked_bytes(about: Doc) -> int:
    """Return the room that an image takes in Podman's store."""
    if not docker.uses_containerd():
        return int(about["Size"])
    layers = docker.run("history", "--human=false", "--format={{.Size}}", about["Id"])
    return sum(map(int, layers.split())) or int(about["Size"])


@contextmanager
def _saved(id: str) -> Iterator[IO[bytes]]:
    """Yield the output of `docker save`, and end that command afterwards."""
    argv = ["docker", "save", id]
    with subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as saving:
        assert saving.stdout is not None
        try:
            yield saving.stdout
        finally:
            saving.terminate()


def _archive(id: str, console: Console) -> _Archive:
    """Return the tables of an image of containerd's store, reading it once. Raises Failure."""
    if id in _archives:
        return _archives[id]
    tables: Doc = {}
    names = set()
    try:
        with (
            _saved(id) as stream,
            console.bar("Reading an image") as bar,
            tarfile.open(fileobj=stream, mode="r|", bufsize=64 << 10) as tar,
        ):
            for member in tar:
                bar.advance(member.size)
                names.add(member.name)
                if member.name in ("index.json", "manifest.json"):
                    file = tar.extractfile(member)
                    tables[member.name] = json.load(file) if file else None
        config = tables["manifest.json"][0]["Config"]
        is_whole = names >= {*tables["manifest.json"][0]["Layers"]}
        marks = tables["index.json"]["manifests"][0].get("annotations") or {}
    except tarfile.TarError, ValueError, LookupError, TypeError:
        raise Failure(f"`docker save {id}` gives no whole image") from None
    sources = [
        f"{key.removeprefix(_SOURCE)}/{path}"
        for key, paths in marks.items()
        if key.startswith(_SOURCE)
        for path in paths.split(",")
    ]
    _archives[id] = _Archive(f"sha256:{config.rpartition('/')[2]}", sources, is_whole)
    return _archives[id]


def copy(
    images: Mapping[str, Image], record: AdoptionRecord, console: Console
) -> dict[str, list[str]]:
    """Copy each of a project's images that this node lacks. Return them as a record has them: by
    service, Docker's id, and edgek's name and id. Raises Failure."""
    copied = {}
    for service, image in images.items():
        id = _present_id(image, console) or _bring(image, record, console)
        copied[service] = [image.id, image.name, id]
    return copied


def _present_id(image: Image, console: Console) -> str:
    """Return the id of an image in edgek, or "" if it has not been imported on this node."""
    name = image_names.full(image.name)
    for known in cluster.images():
        is_here = local_node() in known["nodes"] and runs(OWN, known["architecture"])
        if known["name"] != name or not known["imported"] or not is_here:
            continue
        if name.startswith(BY_DIGEST) or known["id"] == _podman_id(image.id, console):
            return str(known["id"])
    return ""


def _bring(image: Image, record: AdoptionRecord, console: Console) -> str:
    """Copy an image, or pull that very image if Docker cannot save it. Return its id in edgek."""
    messages.say(console, record.project, f"copying the image {image.written}")
    try:
        return _send(image, console)
    except Failure:
        if not docker.uses_containerd() or _archive(image.id, console).is_whole:
            raise
    problem = f"Docker's store lacks the archive of a layer of {image.written}"
    if not image.is_pulled:
        raise Failure(problem, "build or load the image again, and start it in Docker")
    messages.say(console, record.project, f"{problem}, so the same image is pulled")
    exact = f"{repository(image.written)}@{image.name.removeprefix(BY_DIGEST)}"
    query = {
        "namespace": record.namespace,
        "image": exact,
        "policy": "IfNotPresent",
        "node": local_node(),
    }
    with closing(Client()) as client:
        answer = client.request("POST", f"{BASE}/updates/pull?{urlencode(query)}").json()
    if "problem" in answer:
        raise Failure(f"pull {exact}: {answer['problem']}")
    return f"sha256:{answer['id']}"


def _send(image: Image, console: Console) -> str:
    """Import one of Docker's images, and return its id in edgek."""
    path = f"{cluster.IMAGES}?{urlencode({'name': image_names.full(image.name)})}"
    (about,) = docker.inspect("image", [image.id])
    with (
        _saved(image.id) as stream,
        closing(Client()) as client,
        console.bar("Sending", about["Size"]) as bar,
    ):

        def chunks() -> Iterator[bytes]:
            """Yield the archive, and advance the progress bar. The agent refuses half of one."""
            while chunk := stream.read(CHUNK_BYTES):
                bar.advance(len(chunk))
                yield chunk

        items = client.upload(path, chunks()).json()["items"]
    # An image that was built here for several platforms brings them all.
    return str(min(items, key=lambda item: normalised(item["architecture"]) != OWN)["id"])
