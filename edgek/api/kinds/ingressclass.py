"""IngressClass (networking.k8s.io/v1): names the controller that serves an Ingress."""

from __future__ import annotations

from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings, qualified_problem, show
from edgek.api.meta import Object
from edgek.util.classes import field, frozen

CONTROLLER = "edgek.dev/ingress"  # spec.controller of an IngressClass that edgek serves
CLASS = "edgek"  # the built-in class, which needs no IngressClass object
DEFAULT_CLASS = "ingressclass.kubernetes.io/is-default-class"  # annotation: "true"


@frozen(kw_only=True)
class IngressClassSpec:
    controller: str | None = None

    UNSUPPORTED = {"parameters": "the ingress proxy has no parameters"}


@frozen(kw_only=True)
class IngressClass(Object):
    API_VERSION = "networking.k8s.io/v1"
    KIND = "IngressClass"
    spec: IngressClassSpec = field(factory=IngressClassSpec)


def _validate(found: Findings, c: IngressClass) -> None:
    controller = c.spec.controller
    if not controller:
        found.missing("spec.controller")
    elif "/" not in controller:
        found.bad("spec.controller", f"expected domain/name, got {show(controller)}")
    else:
        found.valid("spec.controller", controller, qualified_problem)


def _validate_update(found: Findings, old: IngressClass, new: IngressClass) -> None:
    found.unchanged("spec.controller", old.spec.controller, new.spec.controller, shows_old=True)


KIND = Kind(
    IngressClass,
    plural="ingressclasses",
    namespaced=False,
    validate=_validate,
    validate_update=_validate_update,
    openapi_package="io.k8s.api.apps.v1",  # the schema names that edgek has always served
)
