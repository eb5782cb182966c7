"""The conversation of a join as bytes: fixtures of version 1, and whatever a network brings."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edgek.cluster.security import joining, keyring, tokens
from edgek.cluster.security.joining import HEAD, VERSION, Ask, Hello, Seed, Welcome
from edgek.errors import BadRequest, EdgekError, Forbidden, TokenRefused
from edgek.util import files
from tests.support.paths import ROOT

FIXTURES = ROOT / "fixtures" / "join"
RING = keyring.KeyRing(3, (bytes(32), bytes([1]) * 32))
HELLO = Hello(
    b"-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----\n", bytes(32), "2026.11.0"
)
ASK = Ask(
    "0a0b0c0d0e0f", bytes(range(16)), "n2", "0123456789abcdef", "cHVibGlj", bytes(64),
    "2026.11.0", ("10.0.0.2",), {"pod_cidr": "10.42.0.0/16"}, False,
)  # fmt: skip
WELCOME = Welcome(
    "7d3e3d0c-3b63-4a60-a4f0-0e3c2a8fdc7e", b"CERT\n", b"KEY\n", RING.document(),
    (Seed("n1", "fedcba9876543210", "10.0.0.1", 7946, 7373, "a2V5"),),
    {"kind": "Member", "metadata": {"name": "n2"}, "spec": {"nodeID": "0123456789abcdef"}},
)  # fmt: skip


def message(name):
    data = (FIXTURES / f"{name}-1.bin").read_bytes()
    size = joining.length_of(data[: HEAD.size], 1 << 20)
    assert size == len(data) - HEAD.size
    return joining.parse(data[HEAD.size :])


def test_messages_of_version_1_mean_what_they_meant():
    assert joining.read_hello(message("hello")) == HELLO
    assert joining.read_ask(message("ask")) == ASK
    assert joining.read_welcome(message("welcome")) == WELCOME
    with pytest.raises(TokenRefused, match="revoked") as refused:
        joining.read_welcome(message("refusal"))
    assert refused.value.hint == "make a new one"


def test_files_of_version_1_mean_what_they_meant():
    assert keyring.read(files.load((FIXTURES / "keyring-1.json").read_bytes(), 1, "")) == RING
    book = tokens.read(files.load((FIXTURES / "tokens-1.json").read_bytes(), 1, ""))
    record = book.records[0]
    assert (record.uses, [u.node_name for u in record.used]) == (2, ["n2"])
    token = tokens.decode((FIXTURES / "token-1.txt").read_text())
    assert token.issuers == ("10.0.0.1:7373", "[fd00::1]:7373")


def test_what_is_written_now_is_version_1():
    assert joining.frame(WELCOME.message()) == (FIXTURES / "welcome-1.bin").read_bytes()
    for name, said in (("hello", HELLO), ("ask", ASK)):
        first = message(name)
        first[name]["level"] = 1  # It came later.
        assert joining.frame(said.message()) == joining.frame(first)


def test_a_newer_neighbour_may_say_more():
    found = message("ask")
    found["ask"]["colour"] = "blue"
    found["later"] = 1
    assert joining.read_ask(found) == ASK


def test_another_version_and_a_giant_are_refused_by_their_head():
    with pytest.raises(BadRequest, match="uses protocol version 2"):
        joining.length_of(HEAD.pack(2, 5), 100)
    with pytest.raises(BadRequest, match="101 bytes exceed the limit of 100"):
        joining.length_of(HEAD.pack(VERSION, 101), 100)


@pytest.mark.parametrize(
    "field", ["token", "secret", "name", "nodeID", "publicKey", "proof", "version"]
)
@pytest.mark.parametrize("value", [None, 5, [], "\0/..", "é" * 300])
def test_an_ask_with_a_wrong_field_is_refused_or_carries_text(field, value):
    found = message("ask")
    found["ask"][field] = value
    if field in ("token", "publicKey", "version") and isinstance(value, str):
        assert joining.read_ask(found)  # judged later, by what it should be
        return
    with pytest.raises(BadRequest):
        joining.read_ask(found)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(max_size=20),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(
        st.sampled_from(["ask", "hello", "welcome", "refusal", "token", "secret", "name", "nodeID",
                         "publicKey", "proof", "version", "addresses", "network", "ca",
                         "challenge", "peers", "keyring", "member", "message", "reason"]),
        inner, max_size=6,
    ),
    max_leaves=20,
)  # fmt: skip


@given(st.dictionaries(st.sampled_from(["ask", "hello", "welcome", "refusal"]), JSON))
def test_any_document_is_a_message_or_an_error_of_ours(found):
    for read in (joining.read_hello, joining.read_ask, joining.read_welcome):
        with suppress(EdgekError):
            read(found)


@given(st.binary(max_size=300))
def test_any_bytes_are_json_or_an_error_of_ours(data):
    with suppress(BadRequest):
        assert isinstance(joining.parse(data), dict)
    if len(data) >= HEAD.size:
        with suppress(BadRequest):
            assert joining.length_of(data[: HEAD.size], 100) <= 100


def test_a_refusal_keeps_its_kind_and_is_bounded():
    said = joining.refusal(Forbidden("x" * 5000))
    with pytest.raises(Forbidden) as refused:
        joining.read_welcome(said)
    assert len(refused.value.message) == 1000


def test_a_proof_is_for_one_issuer_one_name_one_challenge():
    base = ("issuer", "n2", "key")
    proofs = {joining.proof_of(b"c", *base), joining.proof_of(b"d", *base)}
    for n in range(3):
        proofs.add(joining.proof_of(b"c", *(v + "x" if i == n else v for i, v in enumerate(base))))
    assert len(proofs) == 5
