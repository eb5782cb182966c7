"""The types of an API object, or of a part of one, as JSON has it on the wire."""

from collections.abc import Mapping
from typing import Any

Document = Mapping[str, Any]  # It may be shared, as the store's are, so it is never changed.
Doc = dict[str, Any]  # Its holder may change it.


def annotations_of(doc: Document) -> Mapping[str, str]:
    return doc["metadata"].get("annotations") or {}
