"""Records the home node of a new object, and keeps it when the object is updated."""

from __future__ import annotations

from collections.abc import Sequence, Set

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.api.stored.home import HOME, HOME_KEYS, HOME_PINNED
from edgek.cluster.cache import hosts
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.cluster.cache.part_time import pinning, preferred_home
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.errors import FieldError


def choose(
    me: str,
    members: Sequence[Member],
    presence: NodeLiveness,
    *,
    oldest_node: bool,
    part_time: Set[str] = frozenset(),
) -> dict[str, str]:
    """Return the annotations for an object that the node `me` creates.

    With `oldest_node`, the home node is the oldest reachable node that runs pods. That is for a
    witness, and for a manifest file, which many hosts may have. A host among `part_time` is the
    home node only if no other can be.
    """
    home = (preferred_home(members, frozenset(), presence) if oldest_node else "") or me
    if home in part_time:
        home = preferred_home(members, part_time, presence) or home
    minority = hosts.has_lost_majority(members, presence) or hosts.is_isolated(presence)
    is_pinned = minority or home in pinning(members, part_time, presence)
    return {HOME: home, HOME_PINNED: home} if is_pinned else {HOME: home}


def record(request: AdmissionRequest) -> AdmissionRequest:
    """A new object gets the writer's choice, even if it is a copy that names another node.

    An update can hand the object over by naming another node. An apply cannot, because an exported
    manifest would bring an outdated home node back. Controllers set the annotations themselves.
    """
    kind = KINDS.get(request.doc["kind"])
    if kind is None or not kind.home or request.home is None or request.delete:
        return request
    stated = request.doc["metadata"].get("annotations") or {}
    if request.old is None:
        home = request.home()
    else:
        stored = request.old["metadata"].get("annotations") or {}
        home = {key: stored[key] for key in HOME_KEYS if key in stored}
        if not request.apply and stated.get(HOME, home.get(HOME)) != home.get(HOME):
            _check_node(request, stated[HOME])
            home = dict.fromkeys(request.home(), stated[HOME])
    others = {key: value for key, value in stated.items() if key not in HOME_KEYS}
    return request.annotated({**others, **home})


def _check_node(request: AdmissionRequest, name: str) -> None:
    member = request.view.find(ObjectKey(Member.KIND, "", name))
    if request.view.find(ObjectKey(Node.KIND, "", name)) is None:
        message = f"there is no node named {name!r}"
    elif isinstance(member, Member) and member.spec.witness:
        message = f"{name} is a witness, which runs no controllers"
    else:
        return
    hint = "name another node; `edgek get nodes` lists them"
    cause = FieldError(f"metadata.annotations[{HOME}]", message, hint)
    raise Denied(f"change the home node of {request.key}: {message}", cause)
