"""Node keys, the CA and certificates: what is issued, and what is believed of what comes in."""

import datetime as dt
import ssl

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from edgek.agent.peers.directory import Pin, authenticate
from edgek.cluster.security import authority, certificates, nodekey
from edgek.cluster.security.certificates import Certified
from edgek.errors import Invalid, PeerRefused
from tests.conftest import examples

CLUSTER = "7d3e3d0c-3b63-4a60-a4f0-0e3c2a8fdc7e"
OTHER = "00000000-3b63-4a60-a4f0-0e3c2a8fdc7e"
NOW = 1_700_000_000.0


@pytest.fixture(scope="module")
def ca():
    return authority.make(CLUSTER)


@pytest.fixture(scope="module")
def key():
    return nodekey.make()


def issued(ca, key, now=NOW, name="n1"):
    pem = certificates.issue(
        ca, cluster_id=CLUSTER, node_id="0123456789abcdef", name=name,
        public_key=key.public, now=now,
    )  # fmt: skip
    return ssl.PEM_cert_to_DER_cert(pem.decode())


def test_a_certificate_says_who_it_is_and_when(ca, key):
    said = certificates.read(issued(ca, key))
    assert said == Certified(
        CLUSTER, "0123456789abcdef", "n1", key.public, NOW - 3600, NOW + 7 * 86400
    )
    assert said.valid_at(NOW)
    assert not said.valid_at(NOW + 8 * 86400)


@pytest.mark.parametrize("now", [0.0, 60.0, 4e9])
def test_boards_of_1970_and_of_the_next_century_have_one_too(ca, key, now):
    assert certificates.read(issued(ca, key, now)).valid_at(now)


def test_names_of_every_legal_length(ca, key):
    name = ".".join(["a" * 60] * 4)
    assert certificates.read(issued(ca, key, name=name)).name == name


def test_only_that_ca_has_signed_it(ca, key):
    other = authority.make(CLUSTER)
    der = issued(ca, key)
    assert certificates.issued_by(der, ca.certificate)
    assert not certificates.issued_by(der, other.certificate)
    assert not certificates.issued_by(b"junk", ca.certificate)
    assert ca.fingerprint() != other.fingerprint()


def test_a_ca_certificate_made_anew_from_the_key_has_the_same_fingerprint(ca, tmp_path):
    authority.save(tmp_path, ca)
    (tmp_path / authority.CERTIFICATE_FILE).unlink()
    authority.ensure(tmp_path, CLUSTER)
    again = authority.load(tmp_path)
    assert again.certificate != ca.certificate
    assert again.fingerprint() == ca.fingerprint()
    (tmp_path / authority.KEY_FILE).unlink()
    with pytest.raises(Invalid, match="the file is missing"):
        authority.ensure(tmp_path, CLUSTER)


@given(st.binary(max_size=300))
def test_random_bytes_are_no_certificate(data):
    with pytest.raises(PeerRefused):
        certificates.read(data)


@pytest.fixture(scope="module")
def leaf(ca, key):
    return issued(ca, key)


@settings(max_examples=examples(300))
@given(st.integers(0, 10_000), st.integers(0, 7))
def test_no_flipped_bit_makes_a_signed_certificate_say_something_else(ca, leaf, at, bit):
    der = bytearray(leaf)
    der[at % len(der)] ^= 1 << bit
    try:
        said = certificates.read(bytes(der))
    except PeerRefused:
        return
    if certificates.issued_by(bytes(der), ca.certificate):  # around what is signed, not in it
        assert said == certificates.read(leaf)


def test_certificates_that_are_not_edgeks_are_refused(ca, key):
    ca_der = ssl.PEM_cert_to_DER_cert(ca.certificate.decode())
    with pytest.raises(PeerRefused):
        certificates.read(ca_der)
    with pytest.raises(PeerRefused, match="too large"):
        certificates.read(bytes(certificates.CERTIFICATE_BYTES_MAX + 1))


# --- keys ------------------------------------------------------------------------------------


def test_a_key_signs_and_is_read_without_its_private_part(tmp_path):
    key = nodekey.ensure(tmp_path)
    assert nodekey.ensure(tmp_path) == key
    signature = nodekey.sign(key, b"words")
    assert nodekey.signed(key.public, b"words", signature)
    assert not nodekey.signed(key.public, b"other", signature)
    assert not nodekey.signed(nodekey.make().public, b"words", signature)
    assert not nodekey.signed("bm8=", b"words", signature)
    assert "PRIVATE" not in repr(key)
    assert len(nodekey.identity_of(key.public)) == 32


@pytest.mark.parametrize("data", [b"", b"junk", b"edgek-node-key-1 !!\n-PRIVATE KEY-",
                                  b"edgek-node-key-1 bm8=\n-PRIVATE KEY-"])  # fmt: skip
def test_a_broken_key_file_is_named(tmp_path, data):
    (tmp_path / nodekey.FILE).write_bytes(data)
    with pytest.raises(Invalid):
        nodekey.ensure(tmp_path)
    assert (tmp_path / nodekey.FILE).read_bytes() == data, "never replaced by a new identity"


# --- whom to believe -------------------------------------------------------------------------


class Known:
    def __init__(self, *pins, deleted=()):
        self.pins = {p.name: p for p in pins}
        self.deleted = deleted

    def pin(self, name):
        return self.pins.get(name)

    def is_deleted(self, name):
        return name in self.deleted

    def must_wait(self, node_id):
        return False


SAID = Certified(CLUSTER, "0123456789abcdef", "n1", "KEY", NOW - 10, NOW + 10)
PIN = Pin("n1", SAID.node_id, "KEY")


def judged(directory, now=NOW, cluster=CLUSTER):
    return authenticate(SAID, directory, cluster_id=cluster, now=now, remote="10.0.0.9")


@pytest.mark.parametrize("now", [0.0, NOW, NOW + 3e8])
def test_a_pinned_key_is_accepted_at_any_time(now):
    peer = judged(Known(PIN), now)
    assert (peer.name, peer.node_id, peer.remote) == ("n1", SAID.node_id, "10.0.0.9")


def test_one_that_was_just_admitted_elsewhere_is_accepted_while_its_certificate_is_new():
    assert judged(Known()).name == "n1"
    with pytest.raises(PeerRefused, match="has expired or is not valid yet"):
        judged(Known(), NOW + 60)


def test_removed_cloned_and_foreign_ones_are_refused_by_name():
    with pytest.raises(PeerRefused, match="was removed from this cluster"):
        judged(Known(deleted=("n1",)))
    for pin in (Pin("n1", SAID.node_id, "K2"), Pin("n1", "f" * 16, "KEY"), Pin("n1", "", "")):
        with pytest.raises(PeerRefused, match="does not match the member with that name"):
            judged(Known(pin))
    with pytest.raises(PeerRefused, match=f"belongs to cluster {CLUSTER}"):
        judged(Known(PIN), cluster=OTHER)


def test_the_ca_outlives_every_clock(ca):
    found = authority.read_certificate(ca.certificate)
    assert found.not_valid_before_utc == dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
    assert found.not_valid_after_utc.year == 9999
