"""Which tokens a node accepts, and when an accepted one stops being valid."""

import base64
import json

import pytest

from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.security import nodekey
from edgek.cluster.store.api import Create, Delete
from edgek.config import Config
from edgek.controllers.access import tokens
from edgek.errors import Unauthorized
from tests.fakes.store import MemoryStore

MEMBER, HOME = ObjectKey("Member", "", "n2"), ObjectKey("Namespace", "", "shop")
ACCOUNT, POD = ObjectKey("ServiceAccount", "shop", "robot"), ObjectKey("Pod", "shop", "web")


class TokenNodes:
    """Node n1 verifies what node n2 signs."""

    def __init__(self):
        self.store, self.now = MemoryStore(Config(node_name="n1")), 1_700_000_000
        self.signer = tokens.Signer("n2", nodekey.make())
        for key in (MEMBER, HOME, ACCOUNT, POD):
            self.create(key)

    def create(self, key):
        meta = {"name": key.name} | ({"namespace": key.namespace} if key.namespace else {})
        doc = {"apiVersion": "v1", "kind": key.kind, "metadata": meta}
        if key == MEMBER:
            doc |= {"apiVersion": "edgek.dev/v1", "spec": {"publicKey": self.signer.key.public}}
        self.store.commit_now([Create(key, doc)])

    def issue(self, account=ACCOUNT, signer=None, **changes):
        uid = tokens.account_uid(self.store, account.namespace, account.name)
        bound = (POD, self.store.get(POD)["metadata"]["uid"])
        options = {"now": self.now, "lifetime_s": 600, "bound": bound} | changes
        return tokens.issue(signer or self.signer, account, uid, **options)

    def authenticate(self, token):
        return tokens.authenticate(token, self.store, lambda: self.now)

    def refuses(self, token, why):
        with pytest.raises(Unauthorized, match=why):
            self.authenticate(token)


def encoded(value):
    return base64.urlsafe_b64encode(json.dumps(value).encode()).decode().rstrip("=")


def test_a_token_of_another_member_names_its_account_and_groups():
    site = TokenNodes()
    who = site.authenticate(site.issue())
    assert who.name == "system:serviceaccount:shop:robot"
    assert who.groups == (
        "system:serviceaccounts", "system:serviceaccounts:shop", "system:authenticated",
    )  # fmt: skip
    assert who.uid == site.store.get(ACCOUNT)["metadata"]["uid"]
    assert who.valid()


@pytest.mark.parametrize(
    ("key", "why"),
    [(POD, "Pod shop/web was deleted"), (ACCOUNT, "robot was deleted"), (MEMBER, "current member")],
)
def test_a_token_ends_with_its_pod_its_account_and_its_signer(key, why):
    site = TokenNodes()
    token = site.issue()
    who = site.authenticate(token)
    site.store.commit_now([Delete(key, grace_s=0)])
    site.refuses(token, why)
    assert not who.valid()
    site.signer = tokens.Signer("n2", nodekey.make())
    site.create(key)  # The same name does not bring it back.
    site.refuses(token, why)
    assert not who.valid()


def test_a_terminating_pod_keeps_its_token_until_just_after_its_grace_period():
    site = TokenNodes()
    site.store.commit_now([Delete(POD, grace_s=30)])
    site.now = times.from_wire(site.store.get(POD)["metadata"]["deletionTimestamp"]).timestamp()
    who = site.authenticate(site.issue())
    site.now += tokens.DELETION_S + 1
    assert not who.valid()


def test_the_default_account_lasts_as_long_as_its_namespace():
    site = TokenNodes()
    token = site.issue(ObjectKey("ServiceAccount", "shop", "default"))
    site.create(ObjectKey("ServiceAccount", "shop", "default"))
    assert site.authenticate(token).name == "system:serviceaccount:shop:default"
    site.store.commit_now([Delete(HOME)])
    site.create(HOME)
    site.refuses(token, "default was deleted")


def test_clocks_may_differ_a_little_but_a_node_in_1970_accepts_only_its_own_tokens():
    site = TokenNodes()
    token = site.issue()
    who = site.authenticate(token)
    site.now -= tokens.SKEW_S
    assert who.valid()
    site.now += tokens.SKEW_S + 600
    assert not who.valid()
    site.refuses(token, "expired")
    site.now = 20
    site.refuses(token, "check the clocks")
    assert site.authenticate(site.issue()).valid()


def test_a_token_for_another_audience_does_not_open_the_api():
    site = TokenNodes()
    token = site.issue(audiences=["vault"])
    site.refuses(token, "another audience")
    found = tokens.verify(token, site.store, lambda: site.now, ["db", "vault"])
    assert found.audiences == ("vault",)


def test_foreign_and_altered_tokens_are_refused():
    site = TokenNodes()
    site.refuses(site.issue(signer=tokens.Signer("n2", nodekey.make())), "not signed")
    head, claims, signature = site.issue().split(".")
    longer = site.issue(lifetime_s=9999).split(".")[1]
    site.refuses(f"{head}.{longer}.{signature}", "not signed")
    for kid in (None, 7, "", "a/b", "x" * 600):
        site.refuses(f"{encoded({'alg': 'EdDSA', 'kid': kid})}.{claims}.{signature}", "not signed")
    for other in ("A", "AAAA", encoded([]), encoded({"alg": "none", "kid": "n2"})):
        site.refuses(f"{other}.{claims}.{signature}", "not a ServiceAccount token")
    for text in ("", "..", "é", f"{head}.{claims}."):
        site.refuses(text, "not a ServiceAccount token")
