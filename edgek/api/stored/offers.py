"""The record of where a workload's tags point in their registries.

A check (`images/tags`) writes it only when it learns something new. Each node writes its own
annotation (`records.py`), and the latest one counts.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Any

import orjson

from edgek.api import parsed_texts, records
from edgek.api.stored import digests
from edgek.api.workload import Workload
from edgek.errors import EdgekError
from edgek.util.classes import asdict, evolve, fields_dict, frozen

PREFIX = f"{records.PREFIX}offers-"  # followed by a hash of the writing node's name
SPARED = "edgek.dev/update-only-by-name"  # on a workload; the value is what asks for that
NO_LOGIN = parsed_texts.NO_LOGIN  # in a problem: whom the registry refuses
LOGIN_NEEDED = "LoginNeeded"  # the cause of that problem
TAKEN, UPDATED, UNDONE = "Taken", "Updated", "Undone"


@frozen(kw_only=True)
class Offer:
    """The last news of one tag. The default means that it has not moved."""

    digest: str = ""
    seen: float = 0.0  # when edgek first saw that digest, in seconds since the epoch
    size: int = 0  # in bytes, compressed, or 0 if it is unknown
    version: str = ""
    over: str = ""  # the digest that the workload had then
    was: str = ""  # the version of that one, if it is known
    is_new: bool = False  # It has another image for an architecture of this cluster.
    # These five are kept only for a workload whose policy says Tell or Apply.
    state: str = ""  # TAKEN, and then UPDATED or UNDONE
    since: float = 0.0  # when it got this state
    refusal: str = ""  # why it was not taken unattended
    problem: str = ""  # why the last scheduled check failed
    cause: str = ""  # of the problem: LOGIN_NEEDED or "Other".

    def with_problem(self, error: EdgekError | None) -> Offer:
        """Return the offer with the outcome of a check."""
        if error is None:
            return evolve(self, problem="", cause="")
        return evolve(self, problem=str(error), cause=error.facts.get("cause", "Other"))

    def needs_login(self) -> bool:
        """Return whether the check failed because it had no pull Secret."""
        return self.cause == LOGIN_NEEDED


def of(workload: Workload, *, failed: bool = False) -> Mapping[str, Offer]:
    """Return the newer images, by the image as it is written in the template. One that has been
    rolled back counts only with `failed`."""
    return {
        image: offer
        for image, offer in known(workload).items()
        if offer.is_new and offer.over in digests.every(workload).get(image, [offer.over])
        if failed or offer.digest not in digests.record_of(workload).failed.get(image, ())
    }


def known(workload: Workload) -> Mapping[str, Offer]:
    """Return every entry, also those that were taken and those that only have a problem."""
    entries = _latest(workload)[1].items()
    tags = digests.pullable(digests.with_stand_ins(workload)) if entries else []
    return {image: it for image, it in entries if image in tags}


def text(workload: Workload, entries: Mapping[str, Offer]) -> str:
    """Return the annotation that replaces the workload's record."""
    tags = {image: asdict(offer, filter=lambda _, v: bool(v)) for image, offer in entries.items()}
    return orjson.dumps({"serial": _latest(workload)[0] + 1, "tags": tags}).decode()


def _latest(workload: Workload) -> tuple[int, Mapping[str, Offer]]:
    texts = sorted(v for k, v in workload.metadata.annotations.items() if k.startswith(PREFIX))
    return max(map(_read, texts), key=lambda record: record[0], default=(0, {}))


@lru_cache(128)
def _read(text: str) -> tuple[int, Mapping[str, Offer]]:
    doc = orjson.loads(text)
    return doc["serial"], {image: _decode(entry) for image, entry in doc["tags"].items()}


def _decode(entry: Mapping[str, Any]) -> Offer:
    """Read one entry. The first releases stored a problem without its cause."""
    offer = Offer(**{name: value for name, value in entry.items() if name in fields_dict(Offer)})
    if not offer.cause and parsed_texts.needs_login(offer.problem):
        return evolve(offer, cause=LOGIN_NEEDED)
    return offer
