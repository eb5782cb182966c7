"""Reads the objects in the files, folders, overlays and applications on a command line.

`stated` only parses them and leaves validation to the agent, which keeps an apply quick. `load`
also validates them, for use without an agent or to report each error with its position.
"""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.procedures.manifests.building import built, read_folder
from edgek.procedures.manifests.finding import (
    COMPOSE,
    KUSTOMIZATION,
    OVERLAY,
    expand,
    form_of,
    is_application,
)
from edgek.procedures.manifests.loaded import Loaded, wrong
from edgek.procedures.manifests.reader import Reader, shown

if TYPE_CHECKING:
    from edgek.errors import FieldError

# Of all files of one command, with aliases and overlays expanded. The agent has a lower limit of
# its own; this one keeps the command from building a request that would exhaust its memory.
COMMAND_BYTES_MAX = 64 << 20
_OF_THE_SYSTEM = ("uid", "resourceVersion")  # of the cluster that an export came from


def stated(reader: Reader, namespace: str, *, versioned: bool = False) -> list[Loaded]:
    """Parse the files without validating them. Objects without a namespace get `namespace`. With
    --prune, plain files count as applications too. With `versioned`, the uid and resourceVersion
    stay. Raises Failure with every error if a file cannot be parsed."""
    from edgek.api.files.documents import read_all
    from edgek.errors import Invalid

    found: list[Loaded] = []
    warnings: list[FieldError] = []
    try:
        for file in expand(reader):
            reader.last_run = None
            if form := form_of(reader, file):
                parsed, name = built(reader, file, form, warnings), shown(file)
            elif file != "-" and Path(file).is_dir():
                parsed, name = read_folder(reader, Path(file), warnings), f"{file}/{OVERLAY}"
            elif is_application(file):
                from edgek.procedures.manifests import applications

                parsed, name = applications.run(reader, file).objects, file
            else:
                name = shown(file)
                parsed = read_all(_manifest(reader, file, namespace), name, warnings=warnings)
            app = _application_id(reader, name, namespace)
            # A Compose project has a label of its own, unless it is part of a tree.
            is_labelled = form == KUSTOMIZATION or (
                reader.options.prune and not (form and Path(file) in map(Path, reader.files))
            )
            if is_labelled and reader.last_run is None:
                app = _source_id(reader, file, namespace)
            project = _project(form, [it.value for it in parsed])
            found += [
                Loaded(name, _portable(it.value, namespace, versioned), it.place, app, project)
                for it in parsed
            ]
    except Invalid:
        return load(reader, namespace)
    reader.warn(warnings)
    return _some(reader, found)


def load(reader: Reader, namespace: str, *, named: bool = True) -> list[Loaded]:
    """As `stated`, but typed and valid. With `named` a generateName alone is an error. Raises
    Failure naming every error."""
    from edgek.errors import Invalid

    loaded: list[Loaded] = []
    errors: list[FieldError] = []
    warnings: list[FieldError] = []
    for file in expand(reader):
        try:
            loaded += load_one(reader, file, namespace, named=named, warnings=warnings)
        except Invalid as invalid:
            errors += invalid.errors
    reader.warn(warnings)
    if errors:
        raise wrong([str(e) for e in errors])
    return _some(reader, loaded)


def load_one(
    reader: Reader,
    file: str,
    namespace: str = "default",
    *,
    named: bool = True,
    warnings: list[FieldError] | None = None,
) -> list[Loaded]:
    """Load one result of `expand`. Duplicate keys go to `warnings`, and are errors without it.

    Raises Invalid, or Failure if it cannot be read."""
    if is_application(file):
        return _load_application(reader, file, namespace, named=named)
    from edgek.api import manifest

    name = shown(file)
    if form := form_of(reader, file):
        written = built(reader, file, form, warnings)
        found = manifest.load_written(written, name, namespace=namespace)
    elif file != "-" and Path(file).is_dir():
        name, written = f"{file}/{OVERLAY}", read_folder(reader, Path(file), warnings)
        found = manifest.load_written(written, name, namespace=namespace)
    else:
        data = _manifest(reader, file, namespace)
        found = manifest.load(data, name, namespace=namespace, named=named, warnings=warnings)
    project = _project(form, [m.doc for m in found])
    return [Loaded(name, m.doc, m.place, project=project) for m in found]


def _load_application(reader: Reader, file: str, namespace: str, *, named: bool) -> list[Loaded]:
    from edgek.procedures.manifests import applications

    run = applications.run(reader, file, namespace=namespace)
    if run.checked is not None:
        pairs = zip(run.checked, run.objects, strict=True)
        return [Loaded(file, doc, it.place) for doc, it in pairs]
    from edgek.api import manifest

    found = manifest.load_written(run.objects, file, namespace=namespace, named=named)
    return [Loaded(file, m.doc, m.place) for m in found]


def _manifest(reader: Reader, file: str, namespace: str) -> bytes:
    """Read a plain manifest, and ask first if a pod may have written it.

    Raises Failure or Invalid."""
    from edgek.api.files.documents import read_all

    def docs() -> list[Any]:
        return [_portable(it.value, namespace, False) for it in read_all(data, file, warnings=[])]

    data = reader.read(file)
    if consent := reader.trust.of_file(file):
        consent.check_manifest(file, data, docs if namespace else None)
    return data


def _project(form: str, docs: Sequence[Any]) -> str:
    """The first object of a Compose project is its Namespace."""
    return docs[0]["metadata"]["name"] if form == COMPOSE else ""


def _source_id(reader: Reader, file: str, namespace: str) -> str:
    """Identify the argument that `file` was found by. A stream has no identity."""
    if file == "-" or not (os.path.isfile(file) or os.path.isdir(file)):
        return ""
    # A file is empty after a failed `generator > file`.
    if os.path.isfile(file) and not reader.read(file).strip():
        raise Failure(
            f"{file} is empty", "to prune its objects, remove it or leave a comment in it"
        )
    above = (path for path in map(Path, reader.files) if Path(file).is_relative_to(path))
    given = max(above, key=lambda path: len(path.parts))
    is_tree = given != Path(file) and reader.options.recursive
    return json.dumps([given.resolve().parts[-2:], namespace, is_tree])


def _application_id(reader: Reader, file: str, namespace: str) -> str:
    """Identify the application or overlay that was just read, in the same way in every checkout.
    One that made no objects has no identity, so that nothing of it is pruned."""
    run = reader.last_run
    if run is None or not run.objects:
        return ""
    parts = [Path(path).resolve().parts[-2:] for path in (file, run.file)]
    return json.dumps([parts, namespace, run.name])


def _some(reader: Reader, found: list[Loaded]) -> list[Loaded]:
    check_values_used(reader)
    if not found:
        where = ", ".join(map(shown, reader.files))
        if reader.runs:
            raise Failure(f"no objects in {where}", "`manifests` returned none with these values")
        raise Failure(f"no objects in {where}", "the manifests are empty, or all comments")
    _check_total(found)
    reader.namespaces = sorted({it.project for it in found} - {""})
    return found


def _portable(doc: Any, namespace: str, versioned: bool) -> Any:
    """Remove the uid and resourceVersion and set the namespace, as `edgek.api.manifest` does."""
    meta = doc.get("metadata") if isinstance(doc, dict) else None
    if not isinstance(meta, dict):
        return doc
    meta = {k: v for k, v in meta.items() if versioned or k not in _OF_THE_SYSTEM}
    kind = kinds.named(doc.get("kind"))
    if kind is not None and kind.namespaced and meta.get("namespace") is None:
        meta["namespace"] = namespace
    elif kind is not None and not kind.namespaced:
        meta.pop("namespace", None)
    return {**doc, "metadata": meta}


def _check_total(loaded: Sequence[Loaded]) -> None:
    """Raises Failure when the objects are too large to be sent together."""
    from edgek.util.limits import text_bytes

    size = 0
    for it in loaded:
        size += text_bytes(it.doc)
        if size > COMMAND_BYTES_MAX:
            message = f"more than {COMMAND_BYTES_MAX} bytes once aliases and overlays are expanded"
            raise Failure(f"{it.file}: {message}", "apply fewer objects at a time")


def check_values_used(reader: Reader) -> None:
    """Raises Failure if the command has parameters, but its files had nothing that takes them."""
    options = reader.options
    for flag, given in (("--set", options.sets), ("--values", options.values_files)):
        if given and not reader.runs:
            hint = "name one with -f app.py; change YAML manifests with an overlay"
            raise Failure(f"{flag} needs an application, which is a Python file", hint)
    for flag, given in (
        ("--project-name", options.project_name or ""),
        ("--profile", options.profiles),
        ("--without", options.without),
        ("--env-file", options.env_files),
    ):
        if given and reader.first_project is None:
            raise Failure(f"{flag} needs a Compose file", "name one with -f compose.yaml")
