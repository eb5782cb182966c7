"""Address blocks: whatever is granted and returned, everything has exactly one owner."""

from __future__ import annotations

from ipaddress import IPv4Network
from pathlib import Path

import pytest
from attrs import evolve
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from edgek.api.cluster import AddressBlocks
from edgek.config import Config
from edgek.errors import Invalid, Unavailable
from edgek.network.addresses import blocks
from edgek.network.addresses.blocks import common, contains, grant, is_empty, minus, returned, whole
from tests.conftest import examples

CONFIG = Config(node_name="a", state_dir=Path("/nowhere"))
SMALL = evolve(
    CONFIG,
    pod_cidr="10.0.0.0/25",
    node_pod_prefix=28,
    service_cidr="10.1.0.0/26",
    node_port_min=30000,
    node_port_max=30049,
)
NOTHING = AddressBlocks()


def halves(own: AddressBlocks, **in_use: tuple[str, ...]) -> tuple[AddressBlocks, AddressBlocks]:
    return grant(own, in_use=AddressBlocks(**in_use), pod_prefix=24)


def test_the_first_member_owns_everything() -> None:
    assert whole(CONFIG) == AddressBlocks(
        pods=("10.42.0.0/16",), services=("10.43.0.0/16",), node_ports=("30000-32767",)
    )


def test_a_newcomer_gets_a_clean_half() -> None:
    kept, given_ = halves(whole(CONFIG), pods=("10.42.0.0/24",), services=("10.43.0.10/32",))
    assert given_.pods == ("10.42.128.0/17",)
    assert kept.pods == ("10.42.0.0/17",)
    assert given_.services == ("10.43.128.0/17",)
    assert kept.services == ("10.43.0.0/17",)


def test_the_next_gets_half_of_what_is_left() -> None:
    own = whole(CONFIG)
    sizes = []
    for _ in range(4):
        own, given_ = halves(own, pods=("10.42.0.0/24",))
        sizes.append(given_.pods)
    assert sizes == [
        ("10.42.128.0/17",),
        ("10.42.64.0/18",),
        ("10.42.32.0/19",),
        ("10.42.16.0/20",),
    ]


def test_what_is_in_use_stays_and_leaves_a_hole() -> None:
    own = AddressBlocks(
        pods=("10.42.0.0/22",), services=("10.43.0.0/28",), node_ports=("30000-30003",)
    )
    kept, given_ = halves(
        own,
        pods=("10.42.3.0/24",),
        services=("10.43.0.15/32", "10.43.0.12/32"),
        node_ports=("30003-30003",),
    )
    assert contains(kept, AddressBlocks(pods=("10.42.3.0/24",)))
    assert contains(kept, AddressBlocks(services=("10.43.0.15/32", "10.43.0.12/32")))
    assert contains(kept, AddressBlocks(node_ports=("30003-30003",)))
    assert not is_empty(given_)
    assert is_empty(common(kept, given_))


def test_the_last_block_is_given_by_one_that_has_its_own() -> None:
    own = AddressBlocks(
        pods=("10.42.0.0/23",), services=("10.43.0.0/24",), node_ports=("30000-30999",)
    )
    kept, given_ = halves(own, pods=("10.42.0.0/24",))
    assert (kept.pods, given_.pods) == (("10.42.0.0/24",), ("10.42.1.0/24",))


@pytest.mark.parametrize(
    ("own", "words"),
    [
        (AddressBlocks(services=("10.43.0.0/24",), node_ports=("30000-30999",)), "pod addresses"),
        (AddressBlocks(pods=("10.42.0.0/24",)), "pod addresses"),  # its own block to be
        (
            AddressBlocks(pods=("10.42.0.0/20",), node_ports=("30000-30999",)),
            "Service addresses",
        ),
        (AddressBlocks(pods=("10.42.0.0/20",), services=("10.43.0.0/24",)), "node ports"),
    ],
)
def test_too_little_left_is_named_with_what_to_do(own: AddressBlocks, words: str) -> None:
    with pytest.raises(Unavailable, match=f"grant {words}: nothing is free") as caught:
        halves(own)
    assert "another member" in caught.value.hint


def test_a_witness_gets_no_pod_addresses() -> None:
    own = whole(CONFIG)
    kept, given_ = grant(own, in_use=NOTHING, pod_prefix=24, pods=False)
    assert given_.pods == ()
    assert kept.pods == own.pods
    assert given_.services


def test_splinters_have_a_limit() -> None:
    # every second address is in use: nothing but single addresses is free
    used = tuple(f"10.43.0.{n}/32" for n in range(0, 256, 2))
    own = evolve(whole(CONFIG), services=("10.43.0.0/24",))
    _, given_ = halves(own, services=used)
    assert len(given_.services) == blocks.GIVEN_BLOCKS_MAX


def test_a_member_with_too_many_blocks_is_refused() -> None:
    many = AddressBlocks(node_ports=("30000-30000",) * (blocks.TEXTS_MAX + 1))
    with pytest.raises(Invalid, match="more than 65536"):
        returned(many, NOTHING)


def test_who_has_run_out_of_what() -> None:
    own = AddressBlocks(
        pods=("10.42.0.0/23",), services=("10.43.0.0/24",), node_ports=("30000-30009",)
    )

    def short(**used: tuple[str, ...]) -> tuple[str, ...]:
        return blocks.short(own, in_use=AddressBlocks(**used), pod_prefix=24)

    assert short() == ()
    assert short(pods=("10.42.0.0/24",)) == ()
    assert short(pods=("10.42.0.0/23",)) == ("pods",)
    assert short(node_ports=("30000-30002",)) == ("nodePorts",)
    assert short(services=("10.43.0.0/25", "10.43.0.128/25")) == ("services",)


def test_only_what_is_wanted_and_plenty_is_shared() -> None:
    own = AddressBlocks(
        pods=("10.42.0.0/22",), services=("10.43.0.0/24",), node_ports=("30000-30009",)
    )

    def share(*wanted: str, **used: tuple[str, ...]) -> AddressBlocks:
        return blocks.share(own, wanted, in_use=AddressBlocks(**used), pod_prefix=24)

    assert share() == NOTHING
    assert share("pods") == AddressBlocks(pods=("10.42.2.0/23",))
    assert share("pods", pods=("10.42.0.0/23", "10.42.2.0/24")) == NOTHING  # one left: its own
    assert share("nodePorts", "nonsense") == NOTHING  # ten are too few to halve
    assert contains(own, share("services", "pods"))


def test_what_comes_back_is_joined() -> None:
    kept, given_ = halves(whole(CONFIG))
    assert returned(kept, given_) == whole(CONFIG)


def test_pod_blocks_come_lowest_first_and_only_from_own_ones() -> None:
    own = AddressBlocks(pods=("10.42.4.0/23", "10.42.9.0/24"))
    assert list(blocks.pod_blocks(own, 24, ["10.42.4.0/25"])) == ["10.42.5.0/24", "10.42.9.0/24"]


@pytest.mark.parametrize("text", ["", "x", "1-", "-1", "0-5", "5-4", "1-65536", "1-2-3", "¹-²"])
def test_bad_port_ranges_are_refused(text: str) -> None:
    with pytest.raises(Invalid):
        returned(AddressBlocks(node_ports=(text,)), NOTHING)


@settings(deadline=None)
@given(st.text(max_size=24), st.text(max_size=24))
def test_any_text_is_read_or_refused(cidr: str, ports: str) -> None:
    for part in (AddressBlocks(pods=(cidr,)), AddressBlocks(node_ports=(ports,))):
        try:
            again = returned(part, NOTHING)
        except Invalid:
            continue
        assert returned(again, NOTHING) == again


numbers = st.sets(st.integers(30000, 30063))


def ports(found: set[int]) -> AddressBlocks:
    return AddressBlocks(node_ports=tuple(f"{n}-{n}" for n in found))


def numbers_of(held: AddressBlocks) -> set[int]:
    return {n for first, end in blocks.port_spans(held) for n in range(first, end)}


@settings(deadline=None)
@given(numbers, numbers)
def test_they_are_sets(a: set[int], b: set[int]) -> None:
    assert numbers_of(returned(ports(a), ports(b))) == a | b
    assert numbers_of(minus(ports(a), ports(b))) == a - b
    assert numbers_of(common(ports(a), ports(b))) == a & b
    assert contains(ports(a), ports(b)) == (b <= a)


class Members(RuleBasedStateMachine):
    """Members grant and return; each holds what it holds, and together they hold everything."""

    @initialize()
    def begin(self) -> None:
        self.held: list[AddressBlocks] = [whole(SMALL)]
        self.used: list[AddressBlocks] = [NOTHING]

    @rule(data=st.data())
    def use(self, data: st.DataObject) -> None:
        n = data.draw(st.integers(0, len(self.held) - 1))
        found = data.draw(st.sets(st.sampled_from(sorted(self._addresses())), max_size=4))
        part = AddressBlocks(services=tuple(f"{a}/32" for a in found))
        self.used[n] = returned(self.used[n], common(part, self.held[n]))
        block = next(blocks.pod_blocks(self.held[n], 28, self.used[n].pods), None)
        if block is not None and not self.used[n].pods:
            self.used[n] = returned(self.used[n], AddressBlocks(pods=(block,)))

    @rule(data=st.data())
    def admit(self, data: st.DataObject) -> None:
        n = data.draw(st.integers(0, len(self.held) - 1))
        try:
            kept, given_ = grant(self.held[n], in_use=self.used[n], pod_prefix=28)
        except Unavailable:
            return
        assert contains(kept, self.used[n])
        for text in given_.pods:
            assert IPv4Network(text).prefixlen <= 28
        self.held[n] = kept
        self.held.append(given_)
        self.used.append(NOTHING)

    @precondition(lambda self: len(self.held) > 1)
    @rule(data=st.data())
    def leave(self, data: st.DataObject) -> None:
        n = data.draw(st.integers(1, len(self.held) - 1))
        to = data.draw(st.integers(0, n - 1))
        self.used.pop(n)
        self.held[to] = returned(self.held[to], self.held.pop(n))

    @invariant()
    def everything_has_one_owner(self) -> None:
        together = NOTHING
        for held in self.held:
            assert is_empty(common(together, held))
            together = returned(together, held)
        assert together == whole(SMALL)

    def _addresses(self) -> list[str]:
        return [str(a) for a in IPv4Network(SMALL.service_cidr)]


TestMembers = Members.TestCase
TestMembers.settings = settings(max_examples=examples(60), stateful_step_count=25)
