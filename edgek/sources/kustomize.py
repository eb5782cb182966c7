"""Builds a kustomization with the real program.

The files that it names are read here first. That tells which files to watch and where each value
was written, and keeps the agent's kustomize from leaving the tree or fetching anything.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from collections.abc import Iterator
from typing import Any, NamedTuple

from edgek.api.files.documents import (
    FILE_BYTES_MAX,
    Written,
    objects,
    read_all,
    tolerate_duplicates,
)
from edgek.api.machinery.places import FileSpot, Spot, TextPosition, in_file
from edgek.api.machinery.rules import label_problem
from edgek.errors import FieldError, Invalid
from edgek.host.install import packages
from edgek.sources.tree import KUSTOMIZATIONS, Tree, kustomization_in, refusal
from edgek.util.input_files import NotRegular

# The fields of a kustomization, or of a built-in transformer or generator, that lead to files.
# kustomize ignores their case.
_OBJECTS = ("resources", "bases", "components")
_PLUGINS = ("generators", "transformers", "validators")  # Their files name further files.
_INLINE = (*_PLUGINS, "patchesstrategicmerge", "paths")  # An entry may be the text itself.
_DATA = ("files", "envs", "env", "crds", "configurations", "targetfilepath")
_PATHS = (*_OBJECTS, *_INLINE, *_DATA, "path")
_NESTED = (
    "patches",
    "patchesjson6902",
    "replacements",
    "openapi",
    "configmapgenerator",
    "secretgenerator",
    "items",
)
_TYPES = {
    "int": "a number without quotes",
    "bool": "true or false",
    "string": "text in quotes",
    "[]": "a list",
    "": "a mapping",
}
_REMOTE = re.compile(r"(?i)(git::)?([a-z]+://|[\w.-]+@[\w.-]+:|github\.com[:/])")
# Where kustomize's message quotes its input, which may be the content of a Secret.
_QUOTED = re.compile(
    r"(?s) with config: `.*?\n`|((?<=literal source)|map\[|\{|\[patch: |\w*[dD]ata:).*"
)


def build(folder: str, tree: Tree, warnings: list[FieldError]) -> list[Written]:
    """Raises Invalid."""
    file, inputs = kustomization_in(folder), _Inputs(folder, tree)
    if inputs.errors and (tree.root or inputs.has_special_file):
        raise Invalid(f"build {file}", tuple(inputs.errors))
    done = _run(folder, file, confined=bool(tree.root))
    said = _QUOTED.sub(" ...", _plain(done.stderr.decode(errors="replace")))
    said = said.replace(os.path.realpath(folder), folder)
    if done.returncode and (errors := inputs.errors or inputs.suspects):
        raise Invalid(f"build {file}", tuple(errors))
    lines = [line for line in said.splitlines() if line.strip() and not line.startswith("# Warn")]
    if done.returncode:
        cause = " ".join(lines[:5]).removeprefix("Error: ").removeprefix("error: ")[-1000:]
        needs_more = re.search("enable-helm|plugin", cause)
        hint = "edgek runs neither Helm nor plugins" if needs_more else ""
        raise refusal(file, f"kustomize failed: {cause or f'code {done.returncode}'}", hint)
    warnings += [FieldError("", f"{file}: {line}") for line in lines[:5]]
    found = read_all(done.stdout, f"the output of {file}", bytes_max=8 * FILE_BYTES_MAX)
    return [inputs.placed(it.value, FileSpot((1, 1), file)) for it in found]


def _plain(said: str) -> str:
    """Drops the frame of kubectl's log line and a crash's stack, and rewords Go's type errors."""
    if logged := re.search(r'(?ms)^E\d{4} .*? err=(?:<(.*)>|"(.*)")\s*\Z', said):
        said = logged[1] or logged[2].replace('\\"', '"').replace("\\n", "\n")
    said = re.sub(r"(?s)panic: (.*?)\s*goroutine .*", r"it crashed: \1", said.replace("\t", ""))

    def reworded(found: re.Match[str]) -> str:
        wanted = next(words for start, words in _TYPES.items() if found[3].startswith(start))
        return f"{found[2]}: expected {wanted}, got a JSON {found[1]}"

    wrong = r"json: cannot unmarshal (\w+).*? into Go struct field \w*\.(\S+) of type (\S+)"
    return re.sub(wrong, reworded, said)


def parts(folder: str, tree: Tree) -> set[str]:
    """The real paths of the files and bases that a kustomization uses, and its own if it is only a
    Component."""
    return _Inputs(folder, tree).parts


def _run(folder: str, file: str, *, confined: bool) -> subprocess.CompletedProcess[bytes]:
    install = packages.install_command([packages.KUSTOMIZE])
    hint = f"{install}, or kubectl 1.21 or newer"
    if confined:
        hint += "; then save the file again"
    program = shutil.which("kustomize") or shutil.which("kubectl")
    if program is None:
        raise refusal(file, "kustomize is not installed", hint)
    command = [program, "build" if program.endswith("kustomize") else "kustomize"]
    # Without a PATH it finds no git. The Go runtime is told to stay within the child's limits.
    env = {"PATH": "/nonexistent", "HOME": "/nonexistent", "GOMAXPROCS": "1", "GOMEMLIMIT": "96MiB"}

    def run(word: str) -> subprocess.CompletedProcess[bytes]:
        return subprocess.run(
            [*command, word],
            input=b"",
            capture_output=True,
            env=env if confined else None,
            check=False,
        )

    done = run(os.path.realpath(folder))
    if done.returncode and (usage := run("--help").stdout) and b"--load-restrictor" not in usage:
        raise refusal(file, f"{program} is too old", hint)
    return done


class _Source(NamedTuple):
    value: Any
    place: TextPosition


class _Inputs:
    """Follows all that a kustomization names."""

    def __init__(self, folder: str, tree: Tree) -> None:
        self._tree = tree
        self.errors: list[FieldError] = []
        self.suspects: list[FieldError] = []  # They count only if kustomize fails.
        self.has_special_file = False  # kustomize would wait for a pipe.
        self.parts: set[str] = set()
        self._by_kind: dict[str, list[tuple[str, str, _Source]]] = {}  # with namespace and name
        self._open: list[str] = []  # the folders that are being followed
        try:
            self._folder(folder, "")
        except OSError as error:
            raise refusal(kustomization_in(folder), str(error.strerror)) from None

    def _folder(self, folder: str, namespace: str) -> None:
        if os.path.realpath(folder) in self._open:
            raise OSError(0, "it is its own base")
        for name in KUSTOMIZATIONS:
            self._tree.note(os.path.join(folder, name))
        file = kustomization_in(folder)
        if not file:
            raise OSError(0, "the folder has no kustomization.yaml")
        self._open.append(os.path.realpath(folder))
        found = self._parse(self._tree.read(file) or b"", file)
        if not found:
            self.suspects += refusal(file, "it is empty", "list files under `resources:`").errors
        for doc, place, _ in found:
            for key, problem in _problems(doc):
                self.suspects.append(FieldError(key, problem, "", file, *place.value(key)))
            if doc.get("kind") == "Component":
                self.parts.add(self._open[-1])
            self._follow(doc, place, folder, namespace or str(doc.get("namespace") or ""))
        self._open.pop()

    def _parse(self, data: bytes, file: str) -> list[Written]:
        errors: list[FieldError] = []
        found = [it for it in objects(data, file, errors) if isinstance(it.value, dict)]
        tolerate_duplicates(errors, [], file)
        self.errors += [
            FieldError(e.path, e.message, e.hint, file, e.line, e.column) for e in errors
        ]
        return [it._replace(place=in_file(it.place, file)) for it in found]

    def _follow(self, doc: Any, place: TextPosition, folder: str, namespace: str) -> None:
        for key, text, spot in sorted(_named(doc, place, ""), key=lambda n: n[0] not in _OBJECTS):
            file = getattr(spot, "file", "")
            try:
                if _REMOTE.match(text):
                    if self._tree.root:  # A command lets kustomize fetch a remote base.
                        raise OSError(0, "the agent fetches nothing, so copy it into the tree")
                elif key in _INLINE and ":" in text:
                    inline = self._parse(text.encode(), file)
                    self._take(key, inline if key in _PLUGINS else [], folder, "")
                else:
                    self._path(key, text, folder, namespace)
            except OSError as error:
                self.has_special_file |= isinstance(error, NotRegular)
                shown = re.sub(r"//[^/]*@", "//", text)  # A URL may hold a password.
                message = f"{shown}: {error.strerror}"
                self.errors.append(FieldError("", message, "", file, *spot))

    def _path(self, key: str, text: str, folder: str, namespace: str) -> None:
        # For kustomize, ".." is the parent of the real folder.
        path, true = (os.path.normpath(os.path.join(f, text)) for f in (folder, self._open[-1]))
        self._tree.check(true)
        path = path if os.path.realpath(path) == os.path.realpath(true) else true
        self.parts.add(os.path.realpath(path))
        if os.path.isdir(path) and (key in _OBJECTS or not self._tree.root):
            self._folder(path, namespace)
            return
        data = self._tree.read(path)
        if data is None:
            raise OSError(0, "no such file or folder")
        if key in _OBJECTS and not data.strip():
            raise OSError(0, "the file is empty, as after a failed write; leave a comment in it")
        if key not in _DATA:
            self._take(key, self._parse(data, path), folder, namespace)

    def _take(self, key: str, found: list[Written], folder: str, namespace: str) -> None:
        for doc, place, _ in found:
            if key in _PLUGINS:
                self._follow(
                    {k: v for k, v in doc.items() if k.casefold() not in _PLUGINS},
                    place,
                    folder,
                    namespace,
                )
            kind, own, name = _identity(doc)
            self._by_kind.setdefault(kind, []).append((namespace or own, name, _Source(doc, place)))

    def placed(self, doc: Any, otherwise: Spot) -> Written:
        """Gives an object the places of the manifest and the patches that it was made from. They
        have its kind, and its name but for a prefix and a suffix."""
        kind, namespace, name = _identity(doc)
        ranked = [
            ((space in ("", namespace) or not namespace, len(part)), source)
            for space, part, source in self._by_kind.get(kind, ())
            if part and part in name
        ]
        best = max((rank for rank, _ in ranked), default=None)
        sources = [source for rank, source in ranked if rank == best]
        return Written(doc, _place(doc, sources, otherwise), f"{kind}/{name}")


def _problems(doc: Any) -> Iterator[tuple[str, str]]:
    if doc.get("kind") not in (None, "", "Kustomization", "Component"):
        yield "kind", "expected Kustomization or Component"
    if doc.get("namespace") and (problem := label_problem(str(doc["namespace"]))):
        yield "namespace", problem


def _identity(doc: Any) -> tuple[str, str, str]:
    meta = doc.get("metadata") if isinstance(doc.get("metadata"), dict) else {}
    return str(doc.get("kind")), str(meta.get("namespace") or ""), str(meta.get("name") or "")


def _named(value: Any, place: TextPosition, key: str) -> Iterator[tuple[str, str, Spot]]:
    """Each path in a document, with its field and its position."""
    if isinstance(value, list):
        for item, at in zip(value, place.items, strict=False):
            yield from _named(item, at, key)
    elif isinstance(value, dict) and key in ("", *_NESTED):
        for name, (_, at) in place.keys.items():
            if name.casefold() in (*_PATHS, *_NESTED):
                yield from _named(value.get(name), at, name.casefold())
    elif key in _PATHS and isinstance(value, str | int | float) and value != "":
        yield key, str(value).split("=", key == "files")[-1], place.spot


def _place(value: Any, sources: list[_Source], otherwise: Spot) -> TextPosition:
    """A value is where a source has an equal one. What no source has, such as the result of a JSON
    patch, is where its parent is."""
    if isinstance(value, dict):
        spot = sources[0].place.spot if sources else otherwise
        keys = {}
        for key, item in value.items():
            having = [s for s in sources if key in s.place.keys and key in s.value]
            at = _place(item, [_Source(s.value[key], s.place.keys[key][1]) for s in having], spot)
            keys[key] = having[0].place.keys[key][0] if having else spot, at
        return TextPosition(spot, keys)
    if isinstance(value, list):
        spot = sources[0].place.spot if sources else otherwise
        by_name: dict[str, list[_Source]] = {}
        for source in sources:
            for item, at in (
                zip(source.value, source.place.items, strict=False) if source.place.items else ()
            ):
                by_name.setdefault(_name(item), []).append(_Source(item, at))
        return TextPosition(
            spot, items=[_place(it, by_name.get(_name(it), []), spot) for it in value]
        )
    return TextPosition(
        next((s.place.spot for s in reversed(sources) if s.value == value), otherwise)
    )


def _name(item: Any) -> str:
    """What tells an entry of a list from the others."""
    return str(item.get("name") or sorted(item.items()) if isinstance(item, dict) else item)
