"""`edgek get devices`: the devices that the Nodes offer, and those that the hosts could grant."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from urllib.parse import urlencode

from edgek.cli.output import formats
from edgek.cli.output.formats import warn
from edgek.client.failure import Failure
from edgek.client.http import Client

_HEAD = ("NODE", "PATH", "CLASSES", "VENDOR", "PRODUCT", "SERIAL", "GRANT", "USB", "LINKS")


def show(names: Sequence[str], form: str, *, headers: bool) -> None:
    client = Client()
    nodes = {node["metadata"]["name"]: node for node in client.get("/api/v1/nodes")["items"]}
    for name in sorted({*names} - {*nodes}):
        raise Failure(f'nodes "{name}" not found', "edgek get nodes lists them")
    asked = client.get(f"/apis/edgek.dev/v1/devices?{urlencode({'node': names}, doseq=True)}")
    for each in asked["silent"]:
        warn(f"node {each['node']} shows only the devices that it last offered: {each['message']}")
    found = {(d["node"], d["path"]): d for d in asked["items"] if d["node"] in nodes}
    for name in names or nodes:
        for device in nodes[name].get("status", {}).get("devices", ()):
            found[name, device["path"]] = found.get((name, device["path"]), {}) | device
    docs = [
        {
            "kind": "Device",
            "apiVersion": "edgek.dev/v1",
            "metadata": {"name": path},
            "node": node,
            "granted": False,
            **found[node, path],
        }
        for node, path in sorted(found)
    ]
    if form not in ("", "wide"):
        formats.write(formats.printer(form, headers=headers)(docs, False))
    elif docs:
        head = _HEAD if form else _HEAD[:-2]
        docs = [d | {"grant": "granted" if d["granted"] else d.get("grantAs")} for d in docs]
        cells = ([doc.get(column.lower()) or "<none>" for column in head] for doc in docs)
        rows = [[c if isinstance(c, str) else ",".join(c) for c in row] for row in cells]
        formats.write(formats.table([head, *rows] if headers else rows))
    else:
        sys.stderr.write("No device is attached. See: edgek help devices\n")
