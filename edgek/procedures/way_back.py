"""Writes the commands that bring back data which a command has just put into the trash.

Each names its entry, because the trash may have older data of a claim of the same name. A deleted
volume's entry has the volume's name.
"""

from __future__ import annotations

from edgek.api.remedies.steps import Command, edgek


def recover(namespace: str, claim: str, entry: str) -> Command:
    """Return the command that gives the claim this data, even if it has a new volume by then."""
    return edgek("volume", "recover", claim, "-n", namespace, "--from", entry)


def undelete(namespace: str, claim: str, entry: str, *, new_name: str = "") -> Command:
    """Return the command that makes a claim of this data, even if the namespace is gone."""
    command = edgek("volume", "undelete", claim, "-n", namespace, "--entry", entry)
    return command.plus("--as", new_name) if new_name else command
