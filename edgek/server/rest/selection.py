"""Selects the objects of a list or watch, and encodes the tokens for paging."""

from __future__ import annotations

import base64
import binascii
from collections.abc import Callable
from typing import TYPE_CHECKING

import orjson

from edgek.api.core import Event as EventObject
from edgek.api.meta import ObjectKey
from edgek.api.selectors import FieldQuery, LabelQuery, parse_field_selector, parse_label_selector
from edgek.api.stored import project_record, saved_config
from edgek.cluster.store.api import Document, Event, EventType
from edgek.errors import BadRequest
from edgek.server.context import kind_of, parse_revision
from edgek.server.http.messages import Query
from edgek.server.routes import ApiRoute
from edgek.util.classes import evolve, frozen

if TYPE_CHECKING:
    from edgek.controllers.access.authorizer import Rights

TOKEN_CHARS_MAX = 2048


@frozen
class Selection:
    """Namespace and selectors. `name` is what `fieldSelector=metadata.name=` asks for, or ""."""

    kind: str
    namespace: str
    name: str
    labels: LabelQuery
    fields: FieldQuery
    withheld: Callable[[ObjectKey], str] | None = None  # why the client does not get an object
    omits_history: bool = False
    narrowed: Callable[[Document], bool] | None = None  # a test that no selector can express

    @classmethod
    def of(cls, route: ApiRoute, query: Query) -> Selection:
        """Raises BadRequest for a selector that cannot be read."""
        kind = kind_of(route)
        fields = parse_field_selector(query.get("fieldSelector"), kind.cls)
        namespace = route.namespace
        if kind.namespaced and not namespace:
            namespace = fields.value_of("metadata.namespace") or ""
        return cls(
            kind.name,
            namespace,
            fields.value_of("metadata.name") or "",
            parse_label_selector(query.get("labelSelector")),
            fields,
        )

    @classmethod
    def about_events(cls, namespace: str, query: Query) -> Selection:
        """A selection of Events for a request that this node makes itself."""
        fields = parse_field_selector(query.get("fieldSelector"), EventObject)
        return cls("Event", namespace, "", parse_label_selector(""), fields)

    def within(self, rights: Rights | None, verb: str) -> Selection:
        """Leaves out the Secrets that are for administrators alone."""
        if rights is None or self.kind != "Secret":
            return self
        from edgek.controllers.access.authorizer import Access

        return evolve(self, withheld=lambda key: rights.withheld(Access.to(verb, key)))

    def without_history(self) -> Selection:
        """Leave out the Secrets of projects' histories and restore points, unless one is named.

        A program would try to change or delete them with the others, as `delete --all` does."""
        return evolve(self, omits_history=self.kind == "Secret" and not self.name)

    @property
    def everything(self) -> bool:
        has_selectors = self.labels.requirements or self.fields.terms
        return not (has_selectors or self.withheld or self.omits_history or self.narrowed)

    def selects(self, doc: Document) -> bool:
        meta = doc["metadata"]
        if self.withheld and self.withheld(ObjectKey(self.kind, meta["namespace"], meta["name"])):
            return False
        if self.omits_history and _is_of_history(doc):
            return False
        if self.narrowed and not self.narrowed(doc):
            return False
        return self.labels(doc) and self.fields(doc)

    def translate(self, event: Event) -> tuple[str, Document] | None:
        """The watch event that a client with this selection must see, or None.

        An object that enters the selection is ADDED, and one that leaves it is DELETED, with its
        last selected state. If that state was compacted, it is assumed to have been selected.
        """
        if self.namespace and event.key.namespace != self.namespace:
            return None
        if self.withheld and self.withheld(event.key):
            return None
        if self.name and event.key.name != self.name:
            return None
        if self.everything:
            return event.type.value, event.doc
        is_in = self.selects(event.doc)
        if event.type is EventType.DELETED:
            was_in = event.prev is not None and self.selects(event.prev)
            return (event.type.value, event.doc) if is_in or was_in else None
        if event.type is EventType.ADDED:
            return (event.type.value, event.doc) if is_in else None
        was_in = self.selects(event.prev) if event.prev is not None else True
        if is_in:
            return ("MODIFIED" if was_in else "ADDED"), event.doc
        if not was_in:
            return None
        last, revision = event.prev or event.doc, event.doc["metadata"].get("resourceVersion")
        return "DELETED", {**last, "metadata": {**last["metadata"], "resourceVersion": revision}}


def _is_of_history(secret: Document) -> bool:
    """Return whether a Secret has values or files that a project's history has saved."""
    meta = secret["metadata"]
    marks = meta.get("annotations") or {}
    if project := marks.get(project_record.MARK):
        return bool(meta["name"].startswith(f"{project_record.key_of(project).name}."))
    return saved_config.WORKLOAD in marks


def continue_token(revision: int, after: ObjectKey) -> str:
    raw = orjson.dumps([1, revision, after.namespace, after.name])
    return base64.urlsafe_b64encode(raw).decode("ascii")


def read_token(text: str, kind: str) -> tuple[int, ObjectKey]:
    """The revision of the first page and the key to continue after. Raises BadRequest."""
    try:
        if len(text) > TOKEN_CHARS_MAX:
            raise ValueError("too long")
        version, revision, namespace, name = orjson.loads(base64.urlsafe_b64decode(text))
        if version != 1:
            raise ValueError("unknown version")
        parse_revision(str(revision))
        return int(revision), ObjectKey(kind, str(namespace), str(name))
    except (ValueError, TypeError, binascii.Error) as error:
        raise BadRequest(
            "read query continue: the token is invalid; start the list again"
        ) from error
