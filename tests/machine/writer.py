"""Runs in the machine: writes ConfigMaps one after the other and prints the number of each that the
agent has acknowledged, until the power goes. `python -m tests.machine.writer PREFIX`."""

from __future__ import annotations

import json
import sys

from edgek.client.http import Client

PATH = "/api/v1/namespaces/default/configmaps"


def main(prefix: str) -> None:
    client = Client()
    number = 0
    while True:
        doc = {
            "apiVersion": "v1", "kind": "ConfigMap", "data": {"number": str(number)},
            "metadata": {"name": f"{prefix}-{number}", "labels": {"cut": prefix}},
        }  # fmt: skip
        client.request("POST", PATH, json.dumps(doc).encode())
        print(number, flush=True)
        number += 1


if __name__ == "__main__":
    main(sys.argv[1])
