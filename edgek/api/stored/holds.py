"""Reads and writes the annotation that keeps a volume's pods stopped."""

from __future__ import annotations

from enum import Enum
from typing import NamedTuple

from edgek.api.kinds.persistentvolume import HOLD, PersistentVolume


class Cause(Enum):
    """Why a volume is held. The values are stored codes that releases compare, so they stay."""

    MOVE = "its volume is being moved"
    REPLACEMENT = "its data is being replaced"
    SNAPSHOT = "a snapshot is being taken before an update"
    RECOVERY = "it is being recovered, at most until "
    OTHER = ""


_MESSAGES = {
    Cause.MOVE: "its volume is being moved",
    Cause.REPLACEMENT: "its data is being replaced",
    Cause.SNAPSHOT: "a snapshot is being taken",
    Cause.RECOVERY: "it is being recovered, at most until {}",
    Cause.OTHER: "{}",
}


class Hold(NamedTuple):
    cause: Cause
    detail: str = ""  # the timestamp at which RECOVERY ends, or the whole value of OTHER

    def encode(self) -> str:
        """Return the value of the annotation."""
        return self.cause.value + self.detail

    def message(self) -> str:
        """Return the text for a person."""
        return _MESSAGES[self.cause].format(self.detail)


def decode(value: str) -> Hold:
    """Read a value of the annotation."""
    for cause in (Cause.MOVE, Cause.REPLACEMENT, Cause.SNAPSHOT):
        if value == cause.value:
            return Hold(cause)
    until = value.removeprefix(Cause.RECOVERY.value)
    if until and until != value:
        return Hold(Cause.RECOVERY, until)
    return Hold(Cause.OTHER, value)


def of(volume: PersistentVolume) -> Hold:
    """Return the volume's hold. Without one, the cause is OTHER and the message is empty."""
    return decode(volume.metadata.annotations.get(HOLD, ""))
