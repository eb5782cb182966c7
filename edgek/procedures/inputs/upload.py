"""Sends a folder or a file to a namespace, as the inputs of a Job."""

from __future__ import annotations

from pathlib import Path
from typing import NamedTuple

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client


class Uploaded(NamedTuple):
    digest: str  # for the volume's `inputs.digest`
    size_bytes: int  # of all its files
    sent_bytes: int  # of those that the cluster did not have


def upload(client: Client, namespace: str, source: str | Path, console: Console) -> Uploaded:
    """Send a folder, or a file as a folder with only that file. Raises Failure."""
    raise Failure(f"upload {source}: the agent has no route for inputs yet")


def digest_of(source: str | Path, console: Console) -> str:
    """Return the digest that `upload` would return, and send nothing. Raises Failure."""
    raise Failure(f"read {source}: inputs have no listing yet")
