"""Prints objects as YAML, JSON, names or tables, and colours status words on a terminal."""

from __future__ import annotations

import re
import sys
from typing import Any

from edgek.cli.options import colours
from edgek.cli.output.documents import Printer, json_text, whole
from edgek.cli.terminal import Verbatim, escape
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.util.humanize import table as table
from edgek.util.safe_text import yaml_text as yaml_text

FORMS = "wide, yaml, json, name, jsonpath=TEMPLATE or custom-columns=NAME:PATH,..."
_GOOD = ("Running", "Ready", "Settled", "Active", "Succeeded", "Completed", "created", "Normal")
_BUSY = (
    "Pending",
    "ContainerCreating",
    "PodInitializing",
    "Settling",
    "Terminating",
    "Warning",
    "configured",
    "Init:[^ ]*",
)
_BAD = (
    "CrashLoopBackOff",
    "Error",
    "ImagePullBackOff",
    "ErrImagePull",
    "Failed",
    "NotReady",
    "Unsettled",
    "Unknown",
    "OOMKilled",
    "CreateContainerConfigError",
    "Evicted",
    "ErrImageNeverPull",
    "deleted",
)
_CODES = {"good": "32", "busy": "33", "bad": "31"}


def write(text: str) -> None:
    sys.stdout.write(paint(text) if colours() else text)
    sys.stdout.flush()


def warn(text: str) -> None:
    sys.stderr.write(f"Warning: {text}\n")


def paint(text: str) -> Verbatim:
    """Colour status words green, yellow or red."""
    states = (("good", _GOOD), ("busy", _BUSY), ("bad", _BAD))
    groups = "|".join(f"(?P<{name}>{'|'.join(those)})" for name, those in states)
    painted = re.sub(
        rf"(?<![\w/-])(?:{groups})(?![\w/-])",
        lambda m: f"\033[{_CODES[str(m.lastgroup)]}m{m.group()}\033[0m",
        escape(text),
    )
    return Verbatim(painted)


def printer(form: str, *, headers: bool = True, managed_fields: bool = False) -> Printer:
    """The printer for an -o format: yaml, json, name or a template. Raises Failure."""
    if form == "name":
        return lambda docs, _: "".join(f"{resource_name(d)}\n" for d in docs)
    if form in ("json", "yaml"):
        text = json_text if form == "json" else yaml_text
        shown = list if managed_fields else _without_managed_fields
        return lambda docs, single: text(whole(shown(docs), single))
    if form.partition("=")[0].startswith(("jsonpath", "custom-columns")):
        from edgek.cli.output import templates

        return templates.printer(form, headers=headers)
    raise Failure(f"unknown output format: {form}", f"choose {FORMS}")


def _without_managed_fields(docs: list[dict[str, Any]]) -> list[dict[str, Any]]:
    return [
        {**doc, "metadata": {k: v for k, v in doc["metadata"].items() if k != "managedFields"}}
        if "managedFields" in doc.get("metadata", ())
        else doc
        for doc in docs
    ]


def documents(docs: list[dict[str, Any]], form: str, *, single: bool) -> str:
    """Format the documents. Several become a List. Raises Failure."""
    return printer(form)(docs, single)


def resource_name(doc: dict[str, Any]) -> str:
    """ "deployment.apps/web"."""
    kind = kinds.named(doc.get("kind"))
    what = kind.resource if kind is not None else str(doc.get("kind", "object")).lower()
    return f"{what}/{doc['metadata']['name']}"
