"""Finds the changes to a project's workloads that would endanger their data. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import product
from typing import NamedTuple

from edgek.api.document import Doc, Document
from edgek.api.podspec.options import ON_EVERY_HOST
from edgek.projects.compose.names import application_of


class Danger(NamedTuple):
    message: str
    hint: str


class _Writer(NamedTuple):
    namespace: str
    image: str  # without its registry and its tag
    place: str  # a claim or a host path
    sub_path: str


def second_writer(old: Sequence[Document], created: Sequence[Document]) -> Danger | None:
    """Return a Danger if a new Deployment would write to the same data with the same image as an
    old one, or else None. That happens when a service is renamed, and can ruin a database."""
    for before, after in product(old, created):
        if set(_writers(before)) & set(_writers(after)):
            project = before["metadata"]["namespace"]
            name = before["metadata"]["name"]
            new_name = after["metadata"]["name"]
            hint = f"first run `edgek delete -n {project} deploy/{name} --cascade=foreground`"
            return Danger(f"{new_name} would run beside {name}, with the same image and data", hint)
    return None


def _writers(doc: Document) -> Iterator[_Writer]:
    """Yield each writable mount of a claim or a host path that a Deployment has."""
    if doc["kind"] != "Deployment":
        return
    pod = doc["spec"]["template"]["spec"]
    places = {}
    for volume in pod.get("volumes", ()):
        if "persistentVolumeClaim" in volume:
            places[volume["name"]] = volume["persistentVolumeClaim"]["claimName"]
        elif "hostPath" in volume:
            places[volume["name"]] = volume["hostPath"]["path"]
    for container in pod["containers"]:
        image = application_of(container["image"])
        for mount in container.get("volumeMounts", ()):
            place = places.get(mount["name"])
            if place and not mount.get("readOnly") and not ON_EVERY_HOST.match(place):
                yield _Writer(doc["metadata"]["namespace"], image, place, mount.get("subPath", ""))


def files_left_behind(before: Doc, after: Doc, local_node: str) -> Danger | None:
    """Return a Danger if the change would take a Deployment off the remote node that has its host
    paths, or else None."""
    old = before["spec"]["template"]["spec"]
    new = after["spec"]["template"]["spec"]
    paths = (v["hostPath"]["path"] for v in old.get("volumes", ()) if "hostPath" in v)
    if all(map(ON_EVERY_HOST.match, paths)):
        return None
    if old.get("nodeName") in (None, new.get("nodeName"), local_node):
        return None
    meta = before["metadata"]
    hint = "run the command there; to move it, copy them and run `edgek delete -f` first"
    return Danger(f"{meta['namespace']}/{meta['name']} has its files on {old['nodeName']}", hint)
