"""What a scraper of metrics is given and may read."""

from __future__ import annotations

from tests.reference import exchanges
from tests.support.server.rolekit import doc, path

THREE = ("Service", "Endpoints", "EndpointSlice")
RECORDING = exchanges.FOLDER / "api-service.json"


def api_path(kind, named=True):
    return path(doc(kind, "kubernetes", "default"), named)
