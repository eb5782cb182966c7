"""`edgek edit`: changes an object in the user's editor.

The change is sent as a patch, so concurrent changes of other fields are kept. Errors appear as
comments at the top of the file, which is reopened until it is accepted or saved unchanged. Text
that could not be applied stays in its file, and the path is printed.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import tempfile
from collections.abc import Sequence
from itertools import takewhile
from pathlib import Path

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.client import targets
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.http import Client, failure_of
from edgek.client.targets import Target

MARK = "#:"  # Starts our header lines, to tell them apart from the user's comments.
HEADER = (
    "Edit the object below. Lines that start with #: are ignored. An empty file cancels the edit.",
    "If the change is rejected, the file is opened again with the errors listed here.",
)


@click.command(
    epilog=options.examples("""
edgek edit deploy/web
edgek edit svc web -o json
KUBE_EDITOR="code --wait" edgek edit cm settings
""")
)
@options.objects_argument("KIND NAME... | KIND/NAME...", required=True)
@options.namespace_option
@click.option(
    "-o", "--output", "form", type=click.Choice(["yaml", "json"]), default="yaml", show_default=True
)
def edit(args: tuple[str, ...], namespace: str, form: str) -> None:
    """Change an object in your editor ($KUBE_EDITOR, $EDITOR or vi)."""
    client = Client()
    for target in targets.named(args):
        _edit(client, target, target.kind.path(namespace, target.name), form)


def _edit(client: Client, target: Target, path: str, form: str) -> None:
    from edgek.api.patch.editing import EditRefused, editable

    live = client.get(path)
    before = editable(live)
    text, errors = output.documents([before], form, single=True), list[tuple[int, str]]()
    draft = _Draft(text, form)
    try:
        while True:
            edited = draft.edit(text, errors)
            if errors and edited.strip() in ("", text.strip()):
                problems = "".join(f"\n  {error}" for _, error in errors)
                raise Failure(f"{target} not edited: these errors were not corrected{problems}")
            try:
                changed = _send(client, path, live["metadata"]["uid"], before, edited)
                break
            except EditRefused as refused:
                text, errors = edited, refused.errors
    except Failure as failure:
        failure.hint = "\n  ".join(filter(None, (failure.hint, draft.end())))
        raise
    except KeyboardInterrupt:
        raise Failure("interrupted", draft.end(), code=INTERRUPTED) from None
    draft.remove()
    output.write(f"{target} edited\n" if changed else "Edit cancelled, no changes made.\n")


def header_of(errors: Sequence[tuple[int, str]]) -> str:
    """The comments above the text. Lines in `errors` are those of the text alone."""
    height = len(HEADER) + len(errors) + (2 if errors else 1)
    problems = [f"line {line + height}: {error}" if line else error for line, error in errors]
    lines = [*HEADER, "", *problems, *([""] if errors else [])]
    return "".join(f"{MARK} {line}".rstrip() + "\n" for line in lines)


def without_header(text: str) -> str:
    lines = text.splitlines(keepends=True)
    top = list(takewhile(lambda line: line.startswith("#"), lines))
    return "".join([line for line in top if not line.startswith(MARK)] + lines[len(top) :])


# --- the editor -----------------------------------------------------------------------------


class _Draft:
    """The file being edited. It exists until the change is applied, so typed text is never lost."""

    def __init__(self, text: str, form: str) -> None:
        self._original = self._shown = text
        self._form = form
        self._path = ""

    def edit(self, text: str, errors: Sequence[tuple[int, str]]) -> str:
        """Run the editor, and return the text without the header. Raises Failure."""
        self._shown = text
        self._put(header_of(errors) + text)
        code = _run_editor(self._path)
        if code:
            raise Failure(f"the editor ended with exit code {code}")
        return self._text()

    def end(self) -> str:
        """After a failed edit, say where the text is kept. Emptying the file discards only the last
        round of changes."""
        if self._path and not self._text().strip():
            self._put(self._shown)
        if not self._path or self._text().strip() == self._original.strip():
            self.remove()
            return "nothing was changed"
        return f"your text is kept in {self._path}"

    def remove(self) -> None:
        if self._path:
            Path(self._path).unlink(missing_ok=True)

    def _put(self, text: str) -> None:
        """Write a new file before removing the old one, because the disk may be full."""
        before, self._path = self._path, _written(text, self._form)
        if before:
            Path(before).unlink(missing_ok=True)

    def _text(self) -> str:
        try:
            text = Path(self._path).read_text(encoding="utf-8", errors="replace")
        except FileNotFoundError:  # deleted in the editor: as if emptied
            text = ""
        return without_header(text)


def _written(text: str, form: str) -> str:
    """A new file that only this user can read: it may hold a Secret. Raises Failure."""
    try:
        descriptor, path = tempfile.mkstemp(prefix="edgek-edit-", suffix=f".{form}")
        with open(descriptor, "w", encoding="utf-8") as file:
            file.write(text)
    except OSError as error:
        raise Failure(f"write {tempfile.gettempdir()}: {error.strerror}") from error
    return path


def _run_editor(path: str) -> int:
    """Return the editor's exit code. While it runs, Ctrl-C reaches only the editor."""
    editor = os.environ.get("KUBE_EDITOR") or os.environ.get("EDITOR") or "vi"
    before = signal.signal(signal.SIGINT, lambda _signal, _frame: None)
    try:
        return subprocess.call([*shlex.split(editor), path])
    except (OSError, ValueError) as error:
        why = getattr(error, "strerror", None) or error
        raise Failure(
            f"run {editor}: {why}", "choose an editor, for example with EDITOR=nano"
        ) from error
    finally:
        signal.signal(signal.SIGINT, before)


# --- the agent ------------------------------------------------------------------------------


def _send(client: Client, path: str, uid: str, before: Doc, text: str) -> bool:
    """Return whether anything changed. Raises EditRefused for errors that the user can correct."""
    from edgek.api.patch import editing

    patch = editing.patch_of(before, text) if text.strip() else {}
    if not patch:
        return False
    patch = {**patch, "metadata": {**(patch.get("metadata") or {}), "uid": uid}}
    kind = {"content-type": "application/strategic-merge-patch+json", "accept": "application/json"}
    answer = client.send("PATCH", path, json.dumps(patch).encode(), kind)
    if answer.status in (400, 422):
        raise editing.refusal(answer.json(), text)
    if answer.status >= 400:
        raise failure_of(answer)
    answer.body()
    return True
