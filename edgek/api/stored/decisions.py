"""A person's decisions about an open update: to accept it, or to extend its deadline.

A client asks with an annotation on any member, and `admission/steps/decisions.py` records that.
Each names its attempt by number, so that it never applies to a later one.
"""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api import records

ACCEPT = "edgek.dev/accept"  # "NUMBER"
EXTEND = "edgek.dev/extend"  # "NUMBER SECONDS"
ACCEPTED = f"{records.PREFIX}accepted"  # "NUMBER"
EXTENDED = f"{records.PREFIX}extended"  # "NUMBER SECONDS", with the sum of the extensions


def extension_s(annotations: Mapping[str, str], number: int) -> int:
    """Return the seconds that a workload's record adds to the deadline of this attempt."""
    attempt, _, seconds = annotations.get(EXTENDED, "").partition(" ")
    return int(seconds) if attempt == str(number) and seconds.isdecimal() else 0
