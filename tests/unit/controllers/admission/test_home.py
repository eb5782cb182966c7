"""The home node is recorded once, and changes only when a person names another node."""

import pytest

from edgek.api.cluster import Member, MemberSpec
from edgek.api.core import Node
from edgek.api.meta import ObjectMeta
from edgek.api.stored.home import HOME, HOME_PINNED
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.controllers.admission.request import AdmissionRequest, Denied
from edgek.controllers.admission.steps.home import choose, record

STORED = {HOME: "n1", HOME_PINNED: "n1"}


def admitted(stated, stored=None, kind="PersistentVolumeClaim", **how):
    view = Index()
    view.put(Node(metadata=ObjectMeta(name="n2")))
    view.put(Node(metadata=ObjectMeta(name="pi")))
    view.put(Member(metadata=ObjectMeta(name="pi"), spec=MemberSpec(witness=True)))
    doc = {"kind": kind, "metadata": {"name": "data", "annotations": stated}}
    old = None if stored is None else {"metadata": {"annotations": stored}}
    request = AdmissionRequest(doc, old, view, home=lambda: {HOME: "me"}, **how)
    return record(request).doc["metadata"]["annotations"]


def test_a_copy_of_another_object_gets_its_own_home_node():
    assert admitted({**STORED, "a": "b"}) == {HOME: "me", "a": "b"}


def test_other_kinds_get_none():
    assert admitted({}, kind="Deployment") == {}


def test_an_update_without_the_annotation_and_an_apply_of_an_old_export_keep_it():
    assert admitted({}, STORED) == STORED
    assert admitted({HOME: "n2"}, STORED, apply=True) == STORED


def test_a_person_can_hand_it_over_to_a_node_that_exists():
    assert admitted({HOME: "n2"}, STORED) == {HOME: "n2"}
    with pytest.raises(Denied, match="no node named 'n3'"):
        admitted({HOME: "n3"}, STORED)
    with pytest.raises(Denied, match="pi is a witness"):
        admitted({HOME: "pi"}, STORED)


@pytest.mark.parametrize(
    ("away", "oldest_node", "expected"),
    [
        ((), False, {HOME: "n3"}),
        ((), True, {HOME: "n1"}),
        (("n1",), True, {HOME: "n2"}),
        (("n1", "n2"), False, {HOME: "n3", HOME_PINNED: "n3"}),
    ],
)
def test_the_choice_of_a_home_node(away, oldest_node, expected):
    members = [Member(metadata=ObjectMeta(name=name)) for name in ("n1", "n2", "n3")]
    presence = NodeLiveness(away=dict.fromkeys(away, Away(0.0)))
    assert choose("n3", members, presence, oldest_node=oldest_node) == expected
