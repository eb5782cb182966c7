"""Join tokens: the line, and the issuer's rules. No files."""

import hashlib
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from edgek.cluster.security import tokens
from edgek.cluster.security.tokens import Token, TokenStore
from edgek.errors import BadRequest, Invalid, NotFound, TokenRefused, TooManyRequests

NOW = 1_700_000_000.0
FINGERPRINT = bytes(range(32))
TOKEN = Token("0a0b0c0d0e0f", bytes(range(16)), FINGERPRINT, ("10.0.0.1:7373", "[fd00::1]:7373"))
LINE = (
    "edgek1_AQoLDA0ODwABAgMEBQYHCAkKCwwNDg8AAQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eHwINMTAuMC4wLjE6"
    "NzM3Mw5bZmQwMDo6MV06NzM3M"
)


def some(seed=0):
    counter = iter(range(seed, 10**9))
    return lambda n: hashlib.sha256(str(next(counter)).encode()).digest()[:n]


def redeemed(issued, record, secret, key="k1", name="n1", now=NOW):
    return tokens.redeem(issued, record.id, secret, public_key=key, node_name=name, now=now)


def test_a_token_of_version_1_stays_readable():
    """What was printed yesterday must be redeemable after an upgrade."""
    assert tokens.encode(TOKEN).startswith(LINE)
    assert tokens.decode(tokens.encode(TOKEN)) == TOKEN
    assert "AAECAwQFBgcICQoLDA0ODw" not in repr(TOKEN)


ADDRESSES = st.lists(
    st.one_of(
        st.ip_addresses(v=4).map(lambda a: f"{a}:7373"),
        st.ip_addresses(v=6).map(lambda a: f"[{a}]:65535"),
    ),
    min_size=1,
    max_size=tokens.ISSUERS_MAX,
)


@given(st.binary(min_size=6, max_size=6), st.binary(min_size=16, max_size=16), ADDRESSES)
def test_every_token_comes_back(id_, secret, issuers):
    made = Token(id_.hex(), secret, FINGERPRINT, tuple(issuers))
    text = tokens.encode(made)
    assert len(text) <= tokens.TEXT_BYTES_MAX
    assert tokens.decode(f"  {text}\n") == made


@given(st.integers(0, 400), st.sampled_from("Aa0-_~"))
def test_a_damaged_or_truncated_token_is_detected(at, char):
    text = tokens.encode(TOKEN)
    at %= len(text)
    for wrong in (text[:at], text[:at] + char + text[at + 1 :]):
        if wrong == text:
            continue
        with suppress(BadRequest):
            assert tokens.decode(wrong) == TOKEN  # unused bits of the last base64 digit


@given(st.text(max_size=200))
def test_any_text_is_a_token_or_is_refused(text):
    with pytest.raises(BadRequest):
        tokens.decode(text)
    with pytest.raises(BadRequest):
        tokens.decode(tokens.PREFIX + text)


def test_a_token_of_a_newer_edgek_says_so():
    with pytest.raises(BadRequest, match="newer edgek"):
        tokens.decode("edgek2_" + tokens.encode(TOKEN)[7:])


@pytest.mark.parametrize("text", ["", "host:1", "1.2.3.4", "1.2.3.4:0", "1.2.3.4:99999", "[::1]:²"])
def test_addresses_are_numbers(text):
    with pytest.raises(BadRequest):
        tokens.split_address(text)


def test_the_token_store_keeps_no_secret_and_round_trips():
    issued, record, secret = tokens.issue(TokenStore(), some(), ttl_s=60, uses=2, now=NOW)
    issued = redeemed(issued, record, secret)
    document = tokens.document(issued)
    assert secret.hex() not in str(document)
    assert tokens.read(document) == issued
    for wrong in ({}, {"tokens": [{}]}, {"tokens": 1}, {"tokens": [{"id": "x"}]}):
        with pytest.raises(Invalid):
            tokens.read(wrong)


def test_who_asks_again_for_a_lost_answer_is_counted_once_even_when_it_is_spent_or_expired():
    issued, record, secret = tokens.issue(TokenStore(), some(), ttl_s=60, uses=1, now=NOW)
    issued = redeemed(issued, record, secret)
    assert redeemed(issued, record, secret, now=NOW + tokens.REPEAT_S - 1) is issued
    with pytest.raises(TokenRefused):  # a host that was removed does not come back with it
        redeemed(issued, record, secret, now=NOW + tokens.REPEAT_S)
    with pytest.raises(TokenRefused, match="already used by n1"):
        redeemed(issued, record, secret, key="k2")


def test_revoking_ends_it_also_for_those_that_used_it():
    issued, record, secret = tokens.issue(TokenStore(), some(), ttl_s=60, uses=2, now=NOW)
    issued = tokens.revoke(redeemed(issued, record, secret), record.id)
    with pytest.raises(TokenRefused, match="revoked"):
        redeemed(issued, record, secret)
    with pytest.raises(NotFound):
        tokens.revoke(issued, "nope")


def test_a_wrong_secret_is_as_unknown_as_a_wrong_id():
    issued, record, secret = tokens.issue(TokenStore(), some(), ttl_s=60, uses=1, now=NOW)
    for id_, said in ((record.id, bytes(16)), ("00" * 6, secret)):
        with pytest.raises(TokenRefused, match="does not know it"):
            tokens.redeem(issued, id_, said, public_key="k", node_name="n", now=NOW)


def test_a_full_token_store_drops_spent_tokens_or_refuses():
    issued, random = TokenStore(), some()
    for n in range(tokens.TOKENS_MAX):
        issued, _, _ = tokens.issue(issued, random, ttl_s=10 if n == 7 else 3600, uses=1, now=NOW)
    with pytest.raises(TooManyRequests, match=f"{tokens.TOKENS_MAX} usable tokens"):
        tokens.issue(issued, random, ttl_s=60, uses=1, now=NOW)
    later, record, _ = tokens.issue(issued, random, ttl_s=60, uses=1, now=NOW + 11)
    assert len(later.records) == tokens.TOKENS_MAX
    assert later.records[-1] == record


@pytest.mark.parametrize(
    ("ttl_s", "uses"), [(0, 1), (tokens.TTL_S_MAX + 1, 1), (60, 0), (60, 1001)]
)
def test_limits_of_a_token(ttl_s, uses):
    with pytest.raises(Invalid):
        tokens.issue(TokenStore(), some(), ttl_s=ttl_s, uses=uses, now=NOW)


class Redeeming(RuleBasedStateMachine):
    """Whatever the order and the clock: never more keys than uses, none after a revocation."""

    def __init__(self):
        super().__init__()
        self.issued, self.record, self.secret = tokens.issue(
            TokenStore(), some(), ttl_s=100, uses=2, now=NOW
        )
        self.now = NOW
        self.admitted, self.revoked = {}, False  # key -> when it was

    @rule(key=st.sampled_from("abcde"))
    def redeem(self, key):
        repeats = key in self.admitted and self.now < self.admitted[key] + tokens.REPEAT_S
        spent = len(self.admitted) == 2 or not NOW - 5 <= self.now < NOW + 100
        try:
            self.issued = redeemed(self.issued, self.record, self.secret, key, key, self.now)
        except TokenRefused:
            assert self.revoked or (spent and not repeats)
            return
        assert not self.revoked
        assert repeats or not spent
        self.admitted.setdefault(key, self.now)

    @rule(seconds=st.integers(-200, 200) | st.just(tokens.REPEAT_S))
    def clock(self, seconds):
        self.now += seconds

    @precondition(lambda self: not self.revoked)
    @rule()
    def revoke(self):
        self.issued = tokens.revoke(self.issued, self.record.id)
        self.revoked = True

    @rule()
    def restart(self):
        self.issued = tokens.read(tokens.document(self.issued))

    @invariant()
    def bounded(self):
        assert len(self.admitted) <= 2


TestRedeeming = Redeeming.TestCase
