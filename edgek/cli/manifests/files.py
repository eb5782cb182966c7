"""Reads the objects in the files, folders, overlays and applications on a command line.

`stated` only parses them and leaves validation to the agent, which keeps an apply quick. `load`
also validates them, for use without an agent or to report each error with its position. The base of
an overlay must be local, so that everything can be reviewed before it is applied. A Python file is
run only if the command line or an overlay names it, and only once for each command. `trust.py`
checks the files that pods can write.
"""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, NamedTuple

import click

from edgek.api import released_texts
from edgek.cli.manifests import trust
from edgek.client import kinds
from edgek.client.failure import Failure, printable
from edgek.util import input_files

if TYPE_CHECKING:
    from edgek.api.files.documents import Written
    from edgek.api.files.overlay import Overlay
    from edgek.api.machinery.places import Place
    from edgek.cli.manifests.applications import Rendered
    from edgek.errors import FieldError

OVERLAY = "overlay.yaml"  # as edgek.api.files.overlay.FILE
# Of all files of one command, with aliases and overlays expanded. The agent has a lower limit of
# its own; this one keeps the command from building a request that would exhaust its memory.
COMMAND_BYTES_MAX = 64 << 20
DEPTH_MAX = 8  # of overlays whose base is an overlay
_SERVICES = re.compile(rb"(?:services|include)[\"']?\s*:")  # which a whole Compose file has
_COMPOSE, _KUSTOMIZATION = "compose", "kustomization"
_OF_THE_SYSTEM = ("uid", "resourceVersion")  # of the cluster that an export came from


class Loaded(NamedTuple):
    """One object of a file, as it is sent on."""

    file: str
    doc: Any
    place: Place
    application: str = ""  # what tells its application from others, if it has one (see `stated`)
    project: str = ""  # the namespace of its Compose project


def is_application(file: str) -> bool:
    return file.lower().endswith(".py") and not os.path.isdir(file)


def expand(files: Sequence[str]) -> list[str]:
    """Directories become the manifests in them, sorted; one that is an overlay, a kustomization
    or a Compose project stays. The first Compose file stands for all. Raises Failure."""
    if not files:
        raise Failure(
            "specify which files", "give -f FILE, -f DIRECTORY, or -f - for standard input"
        )
    out: list[str] = []
    several = [file for file in dict.fromkeys(files) if len(files) > 1 and not os.path.isdir(file)]
    merged = [file for file in several if _form(file) == _COMPOSE]
    _of_command()["edgek.merged"] = merged
    for file in (file for file in files if file not in merged[1:]):
        path = Path(file)
        if file == "-" or not path.is_dir() or (path / OVERLAY).exists():
            out.append(file)
        else:
            out += inside(path, recursive=bool(_of_command().get("edgek.recursive")))
    return out


def inside(folder: Path, *, recursive: bool = False) -> list[str]:
    """The manifests and projects of a folder. Raises Failure when there are none."""
    from edgek.errors import Invalid
    from edgek.sources import find
    from edgek.sources.tree import Tree

    warnings: list[FieldError] = []
    environment = find.Environment(os.environ, _of_command().get("edgek.env_file", ()))
    try:
        found = find.units(
            str(folder),
            Tree(opener=trust.open_file),
            warnings,
            recursive=recursive,
            environment=environment,
        )
    except Invalid as invalid:
        raise Failure(
            "\n".join(map(str, invalid.errors)) or invalid.message, invalid.hint
        ) from None
    except OSError as error:
        raise Failure(f"read {error.filename}: {error.strerror}") from error
    warn(warnings)
    if found:
        return found
    hint = f"looked for {', '.join(find.SUFFIXES)}"
    if recursive:
        raise Failure(f"no manifests in or below {folder}", hint)
    if program := next((p for p in sorted(folder.iterdir()) if is_application(str(p))), None):
        hint = f"a Python file is run only when it is named, as in -f {program}"
        raise Failure(f"no manifests in {folder}", hint)
    raise Failure(f"no manifests in {folder}", f"{hint}; -R also reads subfolders")


def _form(file: str) -> str:
    """Whether a result of `expand` is a Compose project or a kustomization, or else ""."""
    name = os.path.basename(file)
    if is_application(file) or os.path.exists(os.path.join(file, OVERLAY)):
        return ""
    if (is_folder := file != "-" and os.path.isdir(file)) or name.lower().startswith("kustomiz"):
        from edgek.sources.tree import KUSTOMIZATIONS, kustomization_in

        if name in KUSTOMIZATIONS or kustomization_in(file):
            return _KUSTOMIZATION
    if is_folder:
        return _COMPOSE
    if not _SERVICES.search(data := read(file)) and "compose" not in name:
        return ""
    from edgek.sources import objects

    return _COMPOSE if objects.is_compose(file, data) else ""


def _built(file: str, form: str, warnings: list[FieldError] | None) -> list[Written]:
    """The objects of a kustomization or a Compose project. Raises Invalid or Failure."""
    from edgek.cli.manifests import compose

    warnings = [] if warnings is None else warnings
    if form == _COMPOSE:
        return compose.read(file, read, warnings)
    return _kustomized(file, warnings)


def _kustomized(file: str, warnings: list[FieldError]) -> list[Written]:
    """Build a kustomization, and ask about the parts that pods can write.

    kustomize reads the files again by itself, so its output needs an agreement too."""
    from edgek.sources import objects
    from edgek.sources.tree import KUSTOMIZATIONS, Tree, kustomization_in

    head = kustomization_in(file) or file
    own = trust.of_file(head)
    consents = [own] if own else []

    def open_part(path: str) -> BinaryIO:
        consent = own if own and own.guard.is_exposed() else trust.of_part(path) or own
        if consent is None:
            return open(path, "rb")
        if consent not in consents:
            consents.append(consent)
        if os.path.basename(path) in KUSTOMIZATIONS:
            consent.check_recipe(path, read(path))
        return consent.guard.open(path)

    found = objects.read(file, Tree(opener=open_part), warnings, objects.Options())
    for consent in consents:
        consent.check_output(head, json.dumps([it.value for it in found]).encode())
    return found


def _manifest(file: str, namespace: str) -> bytes:
    """Read a plain manifest, and ask first if a pod may have written it.

    Raises Failure or Invalid."""
    from edgek.api.files.documents import read_all

    def docs() -> list[Any]:
        return [_portable(it.value, namespace, False) for it in read_all(data, file, warnings=[])]

    data = read(file)
    if consent := trust.of_file(file):
        consent.check_manifest(file, data, docs if namespace else None)
    return data


def _project(form: str, docs: Sequence[Any]) -> str:
    """The first object of a Compose project is its Namespace."""
    return docs[0]["metadata"]["name"] if form == _COMPOSE else ""


def _source_id(file: str, files: Sequence[str], namespace: str) -> str:
    """Identify the argument that `file` was found by. A stream has no identity."""
    if file == "-" or not (os.path.isfile(file) or os.path.isdir(file)):
        return ""
    if os.path.isfile(file) and not read(file).strip():  # as after a failed `generator > file`
        raise Failure(
            f"{file} is empty", "to prune its objects, remove it or leave a comment in it"
        )
    above = (path for path in map(Path, files) if Path(file).is_relative_to(path))
    given = max(above, key=lambda path: len(path.parts))
    is_tree = given != Path(file) and bool(_of_command().get("edgek.recursive"))
    return json.dumps([given.resolve().parts[-2:], namespace, is_tree])


@cache
def _warn_once(message: str) -> None:
    """A folder is read a second time when something in it is wrong."""
    sys.stderr.write(printable(f"Warning: {message}\n"))


def _check_total(loaded: Sequence[Loaded]) -> None:
    """Raises Failure when the objects are too large to be sent together."""
    from edgek.util.limits import text_bytes

    size = 0
    for it in loaded:
        size += text_bytes(it.doc)
        if size > COMMAND_BYTES_MAX:
            message = f"more than {COMMAND_BYTES_MAX} bytes once aliases and overlays are expanded"
            raise Failure(f"{it.file}: {message}", "apply fewer objects at a time")


def stated(
    files: Sequence[str], namespace: str, *, prune: bool = False, versioned: bool = False
) -> list[Loaded]:
    """Parse the files without validating them. Objects without a namespace get `namespace`. With
    `prune`, plain files count as applications too. With `versioned`, the uid and resourceVersion
    stay. Raises Failure with every error if a file cannot be parsed."""
    from edgek.api.files.documents import read_all
    from edgek.errors import Invalid

    found: list[Loaded] = []
    warnings: list[FieldError] = []
    try:
        for file in expand(files):
            _of_command().pop("edgek.last_run", None)
            if form := _form(file):
                parsed, name = _built(file, form, warnings), shown(file)
            elif file != "-" and Path(file).is_dir():
                parsed, name = _read_folder(Path(file), warnings), f"{file}/{OVERLAY}"
            elif is_application(file):
                parsed, name = _run(file).objects, file
            else:
                name = shown(file)
                parsed = read_all(_manifest(file, namespace), name, warnings=warnings)
            app = _application_id(name, namespace)
            # A Compose project has a label of its own, unless it is part of a tree.
            is_labelled = form == _KUSTOMIZATION or (
                prune and not (form and Path(file) in map(Path, files))
            )
            if is_labelled and "edgek.last_run" not in _of_command():
                app = _source_id(file, files, namespace)
            project = _project(form, [it.value for it in parsed])
            found += [
                Loaded(name, _portable(it.value, namespace, versioned), it.place, app, project)
                for it in parsed
            ]
    except Invalid:
        return load(files, namespace)
    warn(warnings)
    return _some(found, files)


def load(files: Sequence[str], namespace: str, *, named: bool = True) -> list[Loaded]:
    """As `stated`, but typed and valid. With `named` a generateName alone is an error. Raises
    Failure naming every error."""
    from edgek.errors import Invalid

    loaded: list[Loaded] = []
    errors: list[FieldError] = []
    warnings: list[FieldError] = []
    for file in expand(files):
        try:
            loaded += load_one(file, namespace, named=named, warnings=warnings)
        except Invalid as invalid:
            errors += invalid.errors
    warn(warnings)
    if errors:
        raise wrong([str(e) for e in errors])
    return _some(loaded, files)


def warn(warnings: Sequence[FieldError]) -> None:
    for warning in warnings:
        _warn_once(str(warning))


def _some(found: list[Loaded], files: Sequence[str]) -> list[Loaded]:
    check_values_used()
    if not found:
        where = ", ".join(shown(file) for file in files)
        if ran_application():
            raise Failure(f"no objects in {where}", "`manifests` returned none with these values")
        raise Failure(f"no objects in {where}", "the manifests are empty, or all comments")
    _check_total(found)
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


def load_one(
    file: str,
    namespace: str = "default",
    *,
    named: bool = True,
    warnings: list[FieldError] | None = None,
) -> list[Loaded]:
    """Load one result of `expand`. Duplicate keys go to `warnings`, and are errors without it.

    Raises Invalid, or Failure if it cannot be read."""
    if is_application(file):
        return _load_application(file, namespace, named=named)
    from edgek.api import manifest

    if form := _form(file):
        name = shown(file)
        found = manifest.load_written(_built(file, form, warnings), name, namespace=namespace)
    elif file != "-" and Path(file).is_dir():
        name = f"{file}/{OVERLAY}"
        found = manifest.load_written(_read_folder(Path(file), warnings), name, namespace=namespace)
    else:
        name = shown(file)
        data = _manifest(file, namespace)
        found = manifest.load(data, name, namespace=namespace, named=named, warnings=warnings)
    project = _project(form, [m.doc for m in found])
    return [Loaded(name, m.doc, m.place, project=project) for m in found]


def read(file: str) -> bytes:
    """Read a file, but stop just past the size limit, because it may be an endless pipe. What a
    pipe gave is kept for the next call."""
    from edgek.api.files.documents import FILE_BYTES_MAX

    try:
        if file == "-":
            return _standard_input(FILE_BYTES_MAX + 1)
        pipes = {} if os.path.isfile(file) else _of_command().setdefault("edgek.pipes", {})
        if file not in pipes:
            with trust.open_file(file) as opened:
                pipes[file] = opened.read(FILE_BYTES_MAX + 1)
        return bytes(pipes[file])
    except OSError as error:
        raise Failure(f"read {file}: {error.strerror}") from error


def _read_found(file: str) -> bytes:
    """Read a file that the command line does not name, and that therefore is no stream."""
    try:
        input_files.require_regular(file)
    except OSError as error:
        raise Failure(f"read {file}: {error.strerror}") from error
    return read(file)


@cache
def _standard_input(bytes_max: int) -> bytes:
    """Cached, because the input is parsed a second time to report errors."""
    return sys.stdin.buffer.read(bytes_max)


def shown(file: str) -> str:
    return "<stdin>" if file == "-" else file


def wrong(lines: list[str]) -> Failure:
    many = f"{len(lines)} errors" if len(lines) > 1 else "1 error"
    return Failure("\n".join([f"{many}, nothing was applied", *lines]))


def placed(loaded: Sequence[Loaded], field: str, message: str, other_field: str = "") -> str:
    """Translate a field in the agent's error ("items[3].spec.replicas") to file:line:column.

    `other_field` is another item that the message names, which is translated too."""
    found = re.match(r"items\[(\d+)\]\.?(.*)", field)
    if found is None or int(found[1]) >= len(loaded):
        return f"{field}: {message}"
    it, path = loaded[int(found[1])], found[2]
    other_field = other_field or released_texts.first_definition(message)
    if first := re.fullmatch(r"items\[(\d+)\]", other_field):
        other = loaded[int(first[1])]
        message = message.replace(other_field, f"{other.file}:{other.place.spot[0]}")
    spot = it.place.find(path)
    file = getattr(spot, "file", it.file)  # In an overlay, each field has its own file.
    place = f"{file}:{spot[0]}:{spot[1]}: " if spot[0] else f"{file}: "
    return f"{place}{path}: {message}" if path else f"{place}{message}"


def _read_folder(folder: Path, warnings: list[FieldError] | None, depth: int = 0) -> list[Written]:
    """Parse a folder's objects, with its overlay applied if it has one. Raises Invalid for what
    cannot be parsed or patched, and Failure for what cannot be read."""
    from edgek.api.files import overlay

    if not (folder / OVERLAY).exists():
        return [it for file in inside(folder) for it in _read_placed(file, warnings)]
    file = str(folder / OVERLAY)
    if depth == DEPTH_MAX:
        raise Failure(f"{file}: more than {DEPTH_MAX} nested overlays", "check `base` for a loop")
    data = _read_found(file)
    parsed, place = overlay.parse(data, file)
    _check_program(file, os.path.normpath(folder / (parsed.base or "")))
    if consent := trust.of_file(file):
        consent.check_recipe(file, data)
    others = {file, *(str(folder / name) for name in parsed.values_files)}
    own = [f for f in inside(folder) if f not in others]
    found = _base(folder, parsed, place, warnings, depth)
    found += [it for other in own for it in _read_placed(other, warnings)]
    if not found:
        raise Failure(f"{file}: no manifests", "set base: FOLDER, or add manifests to its folder")
    return overlay.apply(parsed, place, found)


def _check_program(overlay: str, base: str) -> None:
    """Raises Failure if an overlay's base is Python, and a pod may have written either."""
    if is_application(base) and (trust.is_untrusted(overlay) or trust.is_untrusted(base)):
        raise Failure(
            f"{overlay}: its base {base} is not run, because pods may write in a granted folder "
            "or a Compose project's",
            "If you did not write both files, remove them. If you did, move them to another "
            "folder, or name the Python file with -f.",
        )


def _base(
    folder: Path, parsed: Overlay, place: Place, warnings: list[FieldError] | None, depth: int
) -> list[Written]:
    base = parsed.base
    if (parsed.values or parsed.values_files) and not is_application(str(folder / (base or ""))):
        hint = "only a base such as ../app.py has parameters; change other bases with `patches`"
        raise Failure(f"{folder / OVERLAY}: it has values, but its base is not a Python file", hint)
    if base is None:
        return []
    if "://" in base:
        raise Failure(f"{folder / OVERLAY}: base: {base} is a URL", "a base must be a local folder")
    path = Path(os.path.normpath(folder / base))
    if is_application(str(path)):
        named = [str(folder / name) for name in parsed.values_files]
        values = [(file, _read_found(file)) for file in named]
        if parsed.values:
            values.append((str(folder / OVERLAY), json.dumps(dict(parsed.values)).encode()))
        return list(_run(str(path), values, place).objects)
    if not path.is_dir():
        raise Failure(f"{folder / OVERLAY}: base: {path} is not a folder")
    trust.of_part(str(path / OVERLAY))  # A pod that can write the base could add this file.
    return _read_folder(path, warnings, depth + 1)


def _read_placed(file: str, warnings: list[FieldError] | None) -> list[Written]:
    from edgek.api.files.documents import Written, read_all
    from edgek.api.machinery.places import in_file

    if form := _form(file):
        return _built(file, form, warnings)
    data = read(file)
    if consent := trust.of_part(file) or trust.of_file(file):
        consent.check_manifest(file, data, None)
    found = read_all(data, file, warnings=warnings)
    return [Written(it.value, in_file(it.place, file)) for it in found]


# --- applications -----------------------------------------------------------------------------


def _of_command() -> dict[str, Any]:
    """What lasts as long as the command: its --set and --values, and the applications it ran."""
    ctx = click.get_current_context(silent=True)
    return ctx.meta if ctx is not None else {}


def _runs() -> dict[tuple[Any, ...], Rendered]:
    runs: dict[tuple[Any, ...], Rendered] = _of_command().setdefault("edgek.runs", {})
    return runs


def ran_application() -> bool:
    return bool(_runs())


def _application_id(file: str, namespace: str) -> str:
    """Identify the application or overlay that was just read, in the same way in every checkout.
    One that made no objects has no identity, so that nothing of it is pruned."""
    run: Rendered | None = _of_command().get("edgek.last_run")
    if run is None or not run.objects:
        return ""
    parts = [Path(path).resolve().parts[-2:] for path in (file, run.file)]
    return json.dumps([parts, namespace, run.name])


def check_values_used() -> None:
    """Raises Failure if the command has parameters, but its files had nothing that takes them."""
    for option in ("set", "values"):
        if _of_command().get(f"edgek.{option}") and not ran_application():
            hint = "name one with -f app.py; change YAML manifests with an overlay"
            raise Failure(f"--{option} needs an application, which is a Python file", hint)
    for option in ("project-name", "profile", "without", "env-file"):
        given = _of_command().get(f"edgek.{option.replace('-', '_')}")
        if given and "edgek.compose" not in _of_command():
            raise Failure(f"--{option} needs a Compose file", "name one with -f compose.yaml")


def _load_application(file: str, namespace: str, *, named: bool) -> list[Loaded]:
    run = _run(file, namespace=namespace)
    if run.checked is not None:
        pairs = zip(run.checked, run.objects, strict=True)
        return [Loaded(file, doc, it.place) for doc, it in pairs]
    from edgek.api import manifest

    found = manifest.load_written(run.objects, file, namespace=namespace, named=named)
    return [Loaded(file, m.doc, m.place) for m in found]


def _run(
    file: str,
    values: Sequence[tuple[str, bytes]] = (),
    overlay: Place | None = None,
    namespace: str | None = None,
) -> Rendered:
    """Run a file with an overlay's `values`, and then the command's. Raises Invalid with the
    errors of the run and of the objects that it did make, or Failure."""
    from edgek.cli.manifests import applications
    from edgek.errors import Invalid

    key, runs, command = (file, *values), _runs(), _of_command()
    if key not in runs:
        if "edgek.values_read" not in command:  # A pipe can be read only once.
            names = command.get("edgek.values", ())
            command["edgek.values_read"] = [(shown(name), read(name)) for name in names]
        given = [*values, *command["edgek.values_read"]]
        runs[key] = applications.render(file, given, command.get("edgek.set", ()), namespace)
    command["edgek.last_run"] = runs[key]
    objects, errors = runs[key].objects, runs[key].errors
    if not errors:
        return runs[key]
    from edgek.api import manifest

    errors = [applications.in_overlay(e, overlay) if overlay else e for e in errors]
    try:
        manifest.load_written(objects, file)
    except Invalid as invalid:
        known = {(e.file, e.line, e.path) for e in errors}
        errors += [e for e in invalid.errors if (e.file, e.line, e.path) not in known]
        errors.sort(key=lambda e: (e.file, e.line))
    raise Invalid(f"run {file}", tuple(errors))
