"""The issuer connects back to a host whose address is not the source of its request."""

import pytest
import trio
from attrs import evolve

from edgek.agent.peers import newcomer
from edgek.api.meta import ObjectKey
from edgek.cluster.security import pending, tokens
from edgek.cluster.security.trust import chosen_address
from edgek.errors import PeerRefused, TokenRefused
from tests.support.cluster.peerkit import line, make_host, running

SOURCE, SECOND, PRIVATE = "127.0.0.1", "127.0.0.2", "127.0.0.9"


@pytest.fixture
def issuer(tmp_path):
    return make_host(tmp_path / "1", "n1", interfaces=(SOURCE, SECOND))


@pytest.fixture
def home(tmp_path):
    return make_host(tmp_path / "2", "n2", node_ip=PRIVATE)


async def ask(token, host, **fields):
    who = newcomer.Newcomer("n2", pending.next_key(host.state_dir), PRIVATE, {}, **fields)
    return await newcomer.ask(tokens.decode(token), who)


def is_member(issuer, name="n2"):
    return issuer.store.get(ObjectKey("Member", "", name)) is not None


async def test_a_refusal_changes_nothing_and_the_token_works_once_the_host_answers(issuer, home):
    async with running(issuer):
        token = tokens.decode(line(issuer))
        token = tokens.encode(evolve(token, issuers=token.issuers[1:]))
        with pytest.raises(PeerRefused, match=f"NAT.*{PRIVATE} arrives as {SOURCE}") as refused:
            await home.cluster.join(token, "")
        assert "VPN" in refused.value.hint
        assert f"UDP 4789 from {SOURCE} to n2" in refused.value.hint
        assert not is_member(issuer)
        assert issuer.cluster.list_tokens()["tokens"][0]["usedBy"] == []
        assert chosen_address(issuer.state_dir) == ""
        assert not (home.state_dir / pending.FILE).exists()
        assert home.restarts == []
        async with running(home):
            await home.cluster.join(token, "")
        assert is_member(issuer)
        assert chosen_address(issuer.state_dir) == SECOND


async def test_another_agents_answer_counts_only_if_no_key_is_named(issuer, home, tmp_path):
    other = make_host(tmp_path / "3", "n3")
    async with running(issuer, other):
        home.peers._port = other.port
        with pytest.raises(PeerRefused, match="NAT"):
            await home.cluster.join(line(issuer), "")
        await ask(line(issuer), home, peer_port=other.port)
    assert is_member(issuer)


async def test_the_issuer_does_not_take_its_own_answer_for_an_older_hosts(issuer, home):
    async with running(issuer):
        with pytest.raises(PeerRefused, match=f"on TCP {issuer.port}"):
            await ask(line(issuer), home)


async def test_a_witness_that_does_not_listen_yet_joins(issuer, home):
    async with running(issuer):
        await ask(line(issuer), home, witness=True)
    assert is_member(issuer)


async def test_others_join_during_the_check_and_a_token_still_admits_one(issuer, home, tmp_path):
    third, called, passed = make_host(tmp_path / "3", "n3"), trio.Event(), trio.Event()

    async def slow_router(outside):
        called.set()
        await passed.wait()
        async with outside, await trio.open_tcp_stream(SOURCE, home.port) as inside:
            await inside.send_all(await outside.receive_some())
            async for data in inside:
                await outside.send_all(data)

    async def late(token):
        with pytest.raises(TokenRefused, match="already used by n3"):
            await home.cluster.join(token, "")
        nursery.cancel_scope.cancel()

    async with running(issuer, home), trio.open_nursery() as nursery:
        (router,) = await trio.open_tcp_listeners(0, host=SOURCE)
        await nursery.start(trio.serve_listeners, slow_router, [router])
        home.peers._port = router.socket.getsockname()[1]
        token = line(issuer)
        nursery.start_soon(late, token)
        await called.wait()
        await third.cluster.join(token, "")
        passed.set()
    assert (is_member(issuer, "n3"), is_member(issuer)) == (True, False)
