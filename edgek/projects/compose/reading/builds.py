"""Brings a service's `build` into its long form. Only a build needs it, so nothing is refused."""

from __future__ import annotations

import posixpath
from collections.abc import Mapping

from edgek.api.document import Doc
from edgek.projects.compose.reading import forms
from edgek.projects.compose.reading.values import Value


def expand(service: Value) -> None:
    """Turn the short forms in a service's `build` into mappings, so that files can be merged."""
    written = service.get("build")
    if written and isinstance(written, str):
        service.data["build"].data = {"context": service.data["build"].made(written)}
    build = service.entries("build")
    for key in build.keys() & {"args", "labels"}:
        entries = build[key].plain()
        if isinstance(entries, list):
            pairs = dict(forms.assignment(str(entry)) for entry in entries)
            build[key].data = build[key].made(pairs).data


def default_context(service: Value, folder: str) -> None:
    """Give a service's `build` this context, unless it names one."""
    if build := service.entries("build"):
        build.setdefault("context", service.made(folder))


def complete(service: Value, known: Mapping[str, str]) -> Doc:
    """Fill in the defaults and the inherited arguments of a service's `build`, and return it."""
    build = service.data["build"]
    build.data.setdefault("context", build.made("."))
    if "dockerfile_inline" not in build.data:
        build.data.setdefault("dockerfile", build.made("Dockerfile"))
    arguments = build.entries("args")
    for name, argument in list(arguments.items()):
        if argument.data is None and name not in known:
            del arguments[name]
        elif argument.data is None:
            argument.data = known[name]
        elif not isinstance(argument.data, dict | list):
            argument.data = forms.text(argument.data)
    return dict(build.plain())


def dockerfile(build: Doc) -> str:
    """Return the path of a completed build's Dockerfile from the project's folder, or ""."""
    context = build["context"]
    file = build.get("dockerfile")
    is_path = isinstance(context, str) and isinstance(file, str)
    return posixpath.join(context, str(file)) if is_path else ""
