"""What `edgek node reboot` records on a Node. Each record has the id of the boot that is to end.

CORDON says that the cordon is the command's and not a person's, so that the host's agent lifts it
after a new boot. ORDERED says that the host was told to reboot. The command removes it when all its
hosts are done, so it tells a repetition which hosts need no second reboot.
"""

from __future__ import annotations

from typing import NamedTuple

from edgek.api.document import Doc

LEVEL = 8  # An agent below this feature level lifts no cordon, and starts no replacement.
CORDON = "edgek.dev/reboot-cordon"
ORDERED = "edgek.dev/reboot-ordered"
RESUME_S = 12 * 3600.0  # After this time, the same command is a new request.


class Order(NamedTuple):
    boot_id: str
    at: int  # seconds since the epoch
    request: str  # "--all", or the names of the command's hosts

    def text(self) -> str:
        return f"{self.boot_id} {self.at} {self.request}"


def recent_order(node: Doc, now: float) -> Order | None:
    text = (node["metadata"].get("annotations") or {}).get(ORDERED, "")
    try:
        boot_id, at, request = text.split(" ", 2)
        order = Order(boot_id, int(at), request)
    except ValueError:
        return None
    return order if now - RESUME_S < order.at < now + RESUME_S else None


def cordoned_boot(node: Doc) -> str:
    """Return the boot id that the node's cordon has recorded, or "" for a person's or none."""
    return str((node["metadata"].get("annotations") or {}).get(CORDON, ""))


def cordon_patch(*, is_on: bool, until_after_boot: str | None = None) -> Doc:
    """Return the patch for a Node. A cordon without a boot id is a person's, and stays."""
    marks = {CORDON: until_after_boot}
    return {"metadata": {"annotations": marks}, "spec": {"unschedulable": is_on or None}}
