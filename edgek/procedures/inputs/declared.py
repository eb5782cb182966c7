"""Puts a digest in place of each `inputs.path` in manifests, and uploads those folders."""

from __future__ import annotations

import copy
import os
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from edgek.api.document import Doc
from edgek.client import kinds
from edgek.client.failure import Failure, escaped, tolerating
from edgek.client.http import Client
from edgek.procedures.manifests.finding import is_application
from edgek.procedures.manifests.loaded import Loaded, placed
from edgek.procedures.manifests.reader import Reader
from edgek.util.humanize import binary_size

if TYPE_CHECKING:
    from edgek.procedures.inputs.contents import Contents

_VOLUMES = {
    "Job": "spec.template.spec.volumes",
    "CronJob": "spec.jobTemplate.spec.template.spec.volumes",
}


class _Use(NamedTuple):
    """One volume whose folder is still to be uploaded."""

    item: int  # the index of its object
    field: str
    namespace: str
    volume: str
    contents: Contents


class DeclaredInputs:
    """Making one reads the folders and sends nothing. It raises Failure if one cannot be sent."""

    def __init__(self, reader: Reader, loaded: Sequence[Loaded]) -> None:
        self.loaded = list(loaded)  # with digests in place of paths
        self._reader = reader
        self._read: dict[Path, Contents] = {}
        self._unsent: list[_Use] = []
        for item, it in enumerate(loaded):
            if any(_with_path(it.doc)):
                self.loaded[item] = it._replace(doc=copy.deepcopy(it.doc))
                self._resolve(item)

    @property
    def namespaces(self) -> set[str]:
        """Those that inputs are still to be sent to."""
        return {use.namespace for use in self._unsent}

    def refuse_changed_jobs(self, client: Client) -> None:
        """Raises Failure if one of the Jobs exists with other inputs."""
        for use in self._unsent:
            doc = self.loaded[use.item].doc
            name = doc["metadata"].get("name")
            if doc["kind"] != "Job" or not name or not isinstance(name, str):
                continue
            with tolerating("NotFound", "Forbidden"):  # The apply says what it lacks.
                stored = client.get(kinds.find("Job").path(use.namespace, name))
                inputs = {volume["name"]: volume.get("inputs") for _, volume in _volumes(stored)}
                if inputs.get(use.volume) not in (None, {"digest": use.contents.digest}):
                    raise self._frozen(use, name)

    def send(self, client: Client, namespaces: Collection[str] | None = None) -> None:
        """Upload the folders of these namespaces, or of all. Raises Failure."""
        due = [use for use in self._unsent if namespaces is None or use.namespace in namespaces]
        self._unsent = [use for use in self._unsent if use not in due]
        for use in {(use.namespace, use.contents.digest): use for use in due}.values():
            from edgek.procedures.inputs import upload

            sent = upload.send(client, use.namespace, use.contents, self._reader.console)
            part_bytes = min(sent.sent_bytes, sent.size_bytes)  # The listing is sent too.
            amounts = f"{binary_size(part_bytes)} of {binary_size(sent.size_bytes)}"
            self._reader.console.note(f"{use.contents.shown}: sent {amounts} of inputs")

    def in_order(self, client: Client) -> Iterator[Doc]:
        """Yield the objects for a caller that creates each before it takes the next.

        All folders are uploaded first, except those whose Namespace is among the objects."""
        docs = [it.doc for it in self.loaded]
        new = {doc["metadata"].get("name") for doc in docs if doc["kind"] == "Namespace"}
        self.send(client, self.namespaces - new)
        for doc in docs:
            self.send(client, [doc["metadata"].get("namespace")])
            yield doc

    def _resolve(self, item: int) -> None:
        from edgek.procedures.inputs import contents

        it = self.loaded[item]
        for field, volume in _with_path(it.doc):
            try:
                source = self._source(it, field, volume["inputs"]["path"])
                if source not in self._read:
                    self._read[source] = contents.read(source, self._reader.console)
            except Failure as failure:
                raise Failure(self._placed(item, field, failure.message), failure.hint) from failure
            read = self._read[source]
            volume["inputs"] = {"digest": read.digest}
            namespace = str(it.doc["metadata"].get("namespace"))
            self._unsent.append(_Use(item, field, namespace, str(volume.get("name")), read))

    def _source(self, it: Loaded, field: str, path: str) -> Path:
        """Return what a path means in the file that states it. A stream's is the current folder."""
        file = it.file
        if not is_application(file):
            file = getattr(it.place.find(field), "file", file)
        if not os.path.isfile(file) or file.startswith("/dev/"):
            return Path(path)
        folder = Path(file).parent
        consent = self._reader.trust.of_file(file)
        is_inside = Path(os.path.realpath(folder / path)).is_relative_to(os.path.realpath(folder))
        if not is_inside and consent is not None and consent.is_written_by_pod():
            raise Failure(
                f"{escaped(path)} lies outside the folder of this file, which a pod may write",
                "move the file to a folder that no pod can write",
            )
        return folder / path

    def _frozen(self, use: _Use, name: str) -> Failure:
        job = f"job/{name} -n {use.namespace}"
        message = f"job/{name} exists with other inputs than {use.contents.shown} has now"
        return Failure(
            self._placed(use.item, use.field, f"{message}, and a Job's inputs never change"),
            f"to run all of it again, rename it or first run `edgek delete {job}`. To run only "
            f"what failed, give --inputs to `edgek retry {job}`",
        )

    def _placed(self, item: int, field: str, message: str) -> str:
        return placed(self.loaded, f"items[{item}].{field}", message)


def _with_path(doc: Any) -> Iterator[tuple[str, Doc]]:
    """Yield the field and the volume of each valid `inputs.path`. Validation refuses the others."""
    for field, volume in _volumes(doc):
        match volume.get("inputs"):
            case {"path": str(path), **rest} if path and "\0" not in path:
                if rest in ({}, {"digest": None}) and isinstance(doc.get("metadata"), dict):
                    yield f"{field}.inputs.path", volume


def _volumes(doc: Any) -> Iterator[tuple[str, Doc]]:
    """Yield the field and the value of each volume of a Job or CronJob, which may be invalid."""
    field = _VOLUMES.get(str(doc.get("kind"))) if isinstance(doc, dict) else None
    if field is None:
        return
    for key in field.split("."):
        doc = doc.get(key) if isinstance(doc, dict) else None
    for index, volume in enumerate(doc if isinstance(doc, list) else ()):
        if isinstance(volume, dict):
            yield f"{field}[{index}]", volume
