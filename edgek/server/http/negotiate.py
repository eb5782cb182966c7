"""Content negotiation: reads the Accept and Content-Type headers.

A client that prefers protobuf gets JSON. Such clients list JSON as their second choice.
"""

from __future__ import annotations

from functools import lru_cache

from edgek.server.http.messages import Request
from edgek.util.classes import frozen

APPLY = "application/apply-patch+yaml"  # the content type of server-side apply
ACCEPTS_KEPT = 64  # clients send few different ones


@frozen
class Wanted:
    """`shape` is "" (objects), "Table", "Text" (a Table as aligned text, for our own CLI) or
    "PartialObjectMetadata(List)"; `include` is what each row of a Table carries."""

    shape: str = ""
    include: str = "Metadata"

    @property
    def has_objects(self) -> bool:
        return not self.shape or self.include == "Object"


PLAIN = Wanted()


def wanted(request: Request) -> Wanted:
    shape = shape_of(request.header("accept"))
    return Wanted(shape, request.query.get("includeObject") or "Metadata") if shape else PLAIN


@lru_cache(ACCEPTS_KEPT)
def shape_of(accept: str) -> str:
    """The first shape of an Accept header that we can make."""
    for part in accept.split(","):
        media, *parameters = (p.strip() for p in part.split(";"))
        if media == "text/plain" and "as=Table" in parameters:
            return "Text"
        if media not in ("application/json", "*/*", ""):
            continue
        options = dict(p.split("=", 1) for p in parameters if "=" in p)
        shape = options.get("as", "")
        if shape and (
            options.get("g") != "meta.k8s.io" or options.get("v") not in ("v1", "v1beta1")
        ):
            continue
        if shape in ("", "Table", "PartialObjectMetadata", "PartialObjectMetadataList"):
            return shape
    return ""


def aggregated(request: Request) -> bool:
    """Does the client speak aggregated discovery (apidiscovery.k8s.io/v2)?"""
    return any(
        "g=apidiscovery.k8s.io" in part and "v=v2;" in part + ";"
        for part in request.header("accept").replace(" ", "").split(",")
    )


def media_type(request: Request) -> str:
    return request.header("content-type").partition(";")[0].strip().lower()
