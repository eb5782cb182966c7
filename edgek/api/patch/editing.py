"""Turns an object's edited text into a patch, or into errors at its lines.

`edgek edit` and the dashboard's editor share it.
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api import parsed_texts
from edgek.api.decoding.decode import admit
from edgek.api.document import Doc
from edgek.api.files.documents import read_one
from edgek.api.machinery.places import TextPosition
from edgek.api.patch.diff import Patch, difference
from edgek.errors import Invalid
from edgek.util.limits import VALUES_MAX

_OF_THE_SYSTEM = ("uid", "resourceVersion", "generation", "creationTimestamp", "managedFields")


class EditRefused(Exception):
    """`errors`: (line of the text or 0, what is wrong)."""

    def __init__(self, errors: list[tuple[int, str]]) -> None:
        super().__init__()
        self.errors = errors


def editable(doc: Doc) -> Doc:
    """Remove the fields that only the system writes."""
    meta = {k: v for k, v in doc["metadata"].items() if k not in _OF_THE_SYSTEM}
    return {k: meta if k == "metadata" else v for k, v in doc.items() if k != "status"}


def read(text: str) -> tuple[Doc, TextPosition]:
    """Raises EditRefused."""
    try:
        doc, place = read_one(text.encode(), nodes_max=VALUES_MAX)
    except Invalid as invalid:
        raise EditRefused(
            [(e.line, _one_line(e.message, e.hint)) for e in invalid.errors]
        ) from invalid
    if not isinstance(doc, dict) or not isinstance(doc.get("metadata"), dict):
        raise EditRefused([(1, "expected an object with its metadata")])
    return doc, place


def patch_of(before: Doc, text: str) -> Patch:
    """The strategic merge patch from `before` to the text. Raises EditRefused."""
    edited, place = read(text)
    patch = difference(before, edited, before["kind"])
    try:
        if patch:  # A patch would hide a misspelt field that has no value.
            admit(edited, create=False, old=before)
    except Invalid as invalid:
        causes = ((e.path, _one_line(e.message, e.hint)) for e in invalid.errors)
        raise _placed(causes, place) from invalid
    return patch


def refusal(status: Doc, text: str) -> EditRefused:
    """The errors of the server's Status, at the lines of the text that it refused."""
    facts = parsed_texts.facts_of_status(status)
    whole = facts if "field" in facts else {"message": status["message"]}
    causes = (status.get("details") or {}).get("causes") or (whole,)
    return _placed(((c.get("field", ""), c["message"]) for c in causes), read(text)[1])


def _placed(causes: Iterable[tuple[str, str]], place: TextPosition) -> EditRefused:
    return EditRefused(
        [
            (place.find(field)[0], _one_line(f"{field}: {text}")) if field else (0, _one_line(text))
            for field, text in causes
        ]
    )


def _one_line(message: str, hint: str = "") -> str:
    return " ".join((f"{message} ({hint})" if hint else message).split())
