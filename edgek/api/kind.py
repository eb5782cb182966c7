"""`Kind` describes one kind of object: its class, names, storage layout and rules.

Each module in `api/kinds` exports one as `KIND`, and `api/registry.py` lists them. How a patch
merges a list is declared on the field (`meta.merged`), because several kinds share some classes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from operator import attrgetter
from typing import Any, cast

from edgek.api.document import Document
from edgek.api.machinery.fields import camel
from edgek.api.machinery.rules import Findings, subdomain_problem
from edgek.api.meta import Object
from edgek.api.podspec.spec import PodTemplateSpec
from edgek.api.workload import Workload
from edgek.util.classes import Factory, evolve, field, fields_dict, frozen


def _of_class(default: Callable[[Any], Any]) -> Any:
    """A field whose default follows from the kind's class."""
    return Factory(lambda kind: default(kind.cls), takes_self=True)


def _payload(cls: type[Object]) -> tuple[str, ...]:
    return tuple(camel(name) for name in fields_dict(cls) if name not in ("metadata", "status"))


@frozen
class Kind:
    """One entry of the registry."""

    cls: type[Object]
    plural: str = _of_class(lambda cls: f"{cls.KIND.lower()}s")
    singular: str = _of_class(lambda cls: cls.KIND.lower())
    short: tuple[str, ...] = ()
    namespaced: bool = True
    # It has a status register and a /status subresource.
    status: bool = _of_class(lambda cls: hasattr(cls, "status"))
    # spec.replicas (default 1) is the `scale` register, served at /scale.
    scale: bool = _of_class(lambda cls: issubclass(cls, Workload) and cls.SCALES)
    payload: tuple[str, ...] = _of_class(_payload)  # top-level wire fields of the `spec` register
    binding: tuple[str, ...] = ()  # wire paths that are written once for each uid
    # Wire paths of the `allocation` register. "*" walks a list of objects, matched by position.
    allocation: tuple[str, ...] = ()
    volatile: bool = False  # objects are kept only in memory, in a bounded ring (Event)
    categories: tuple[str, ...] = ()
    level: int = 1  # the feature level that every member needs for this kind; 1 is the release
    home: bool = False  # each object records a home node (`controllers/partition/home.py`)
    # The attribute path of the pod template, if the kind creates pods.
    template: str = _of_class(lambda cls: "spec.template" if issubclass(cls, Workload) else "")
    # Returns the object with its defaults filled in. Applying it twice changes nothing more.
    default: Callable[[Any], Any] | None = None
    name_problem: Callable[[str], str | None] = subdomain_problem  # checks metadata.name
    validate: Callable[[Findings, Any], None] | None = None  # gets the defaulted object
    # Converts a document of an older API version, and returns any other as it is.
    upgrade: Callable[[dict[str, Any]], dict[str, Any]] | None = None
    # Gets the incoming document, not yet decoded, and the stored one. Returns the one to decode.
    prepare_update: Callable[[Document, Document], Document] | None = None
    validate_update: Callable[[Findings, Any, Any], None] | None = None  # gets old and new
    # Optional shortcut: True for an old and a new document on which `validate_update` cannot fail.
    accepts_update: Callable[[Document, Document], bool] | None = None
    # Yields one-line messages for the client that sent this valid document.
    warnings: Callable[[Document], Iterable[str]] | None = None
    # Cache indexes besides "owner": name -> function that returns the values for an object.
    indexes: Mapping[str, Callable[[Any], Iterable[str]]] = field(factory=dict, eq=False)
    openapi_package: str = ""  # of the nested classes, if it does not follow from the API group

    def all_categories(self) -> list[str]:
        """Returns the categories for discovery, from which clients learn what a kind can do."""
        revisioned = issubclass(self.cls, Workload) and self.cls.REVISIONED
        derived = {"workloads": self.template, "revisioned": revisioned}
        return [*self.categories, *(name for name, applies in derived.items() if applies)]

    def pod_template(self, obj: Object) -> PodTemplateSpec | None:
        """Returns the object's pod template, or None if this kind creates no pods."""
        return attrgetter(self.template)(obj) if self.template else None

    @property
    def name(self) -> str:
        return self.cls.KIND

    @property
    def api_version(self) -> str:
        return self.cls.API_VERSION

    @property
    def group(self) -> str:
        return self.api_version.rpartition("/")[0]

    @property
    def version(self) -> str:
        return self.api_version.rpartition("/")[2]


def fill[T](obj: T, **defaults: Any) -> T:
    """Sets the fields that are unset. As in Kubernetes, an empty string counts as unset."""
    unset = {name: v for name, v in defaults.items() if getattr(obj, name) in (None, "")}
    return cast("T", evolve(cast("Any", obj), **unset)) if unset else obj
