"""A node's WireGuard key: its file, and whose offers are believed."""

from __future__ import annotations

import base64
import stat

import pytest
from attrs import evolve
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.api.cluster import Member, MemberSpec, WireGuard
from edgek.api.meta import ObjectMeta
from edgek.cluster.security import nodekey, wirekey
from edgek.errors import Invalid

NODE, OTHER = nodekey.make(), nodekey.make()
KEY = wirekey.make()


def member(offer: WireGuard | None, *, identity=NODE, node_id: str = "n2") -> Member:
    spec = MemberSpec(node_id=node_id, public_key=identity.public, wireguard=offer)
    return Member(metadata=ObjectMeta(name="n2"), spec=spec)


def test_the_pair_is_made_once_and_kept_private(tmp_path):
    made = wirekey.ensure(tmp_path)
    path = tmp_path / wirekey.FILE
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert wirekey.ensure(tmp_path) == made
    assert made != wirekey.make()
    assert made.private not in repr(made)


def test_the_public_key_is_the_private_ones(tmp_path):
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

    made = wirekey.make()
    pair = X25519PrivateKey.from_private_bytes(base64.b64decode(made.private))
    assert base64.b64encode(pair.public_key().public_bytes_raw()).decode() == made.public


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"edgek-wireguard-key-1 x\ny\n",
        f"edgek-wireguard-key-2 {KEY.public}\n{KEY.private}\n".encode(),
        f"edgek-wireguard-key-1 {KEY.public}\n".encode(),
        f"edgek-wireguard-key-1 {KEY.public}\n{KEY.private[:-4]}\n".encode(),
        f"edgek-wireguard-key-1 {KEY.public}\n{KEY.private}\nmore\n".encode(),
        b"\xff\xfe\n\0",
    ],
    ids=["empty", "no base64", "version", "no private key", "short", "third line", "binary"],
)
def test_a_file_that_is_no_key_is_refused_without_its_content(tmp_path, data):
    (tmp_path / wirekey.FILE).write_bytes(data)
    with pytest.raises(Invalid, match="remove the file") as caught:
        wirekey.ensure(tmp_path)
    assert KEY.private[:-4] not in str(caught.value)


def test_an_offer_signed_by_the_node_is_accepted():
    offer = wirekey.offer(NODE, "n2", KEY, 51871)
    assert wirekey.verified_offer(member(offer)) == offer
    assert offer.public_key == KEY.public
    assert KEY.private not in repr(offer)


@pytest.mark.parametrize(
    "twist",
    [
        lambda o: evolve(o, public_key=wirekey.make().public),
        lambda o: evolve(o, port=51820),
        lambda o: evolve(o, port=0),
        lambda o: evolve(o, port=65536),
        lambda o: evolve(o, signature=""),
        lambda o: evolve(o, signature="not base64"),
        lambda o: evolve(o, signature=base64.b64encode(bytes(64)).decode()),
        lambda o: evolve(o, public_key=o.public_key + "\n"),
        lambda o: evolve(o, public_key=""),
        lambda o: wirekey.offer(OTHER, "n2", KEY, 51871),
        lambda o: wirekey.offer(NODE, "n3", KEY, 51871),
        lambda o: None,
    ],
)
def test_any_other_is_not(twist):
    offer = wirekey.offer(NODE, "n2", KEY, 51871)
    assert wirekey.verified_offer(member(twist(offer))) is None


def test_an_offer_does_not_outlive_the_identity_it_was_signed_with():
    offer = wirekey.offer(NODE, "n2", KEY, 51871)
    assert wirekey.verified_offer(member(offer, identity=OTHER)) is None
    assert wirekey.verified_offer(member(offer, node_id="n3")) is None
    nobody = evolve(member(offer).spec, public_key="")
    assert wirekey.verified_offer(evolve(member(offer), spec=nobody)) is None


@settings(deadline=None)
@given(st.text(max_size=50), st.integers(-1, 70000), st.text(max_size=90))
def test_an_arbitrary_offer_is_read_and_never_accepted(key: str, port: int, signature: str):
    assert (
        wirekey.verified_offer(member(WireGuard(public_key=key, port=port, signature=signature)))
        is None
    )
