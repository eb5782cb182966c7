"""Members talking over real TLS on loopback, and everybody else being kept out."""

import math
import random
import ssl

import h11
import pytest
import trio

from edgek.agent.peers import dialer, listener, task, tls
from edgek.agent.peers.tls import RETRY_S
from edgek.api.meta import ObjectKey
from edgek.cluster.membership import Peer
from edgek.cluster.security import joining
from edgek.cluster.store.api import Delete
from edgek.errors import Invalid, PeerRefused, PeerUnavailable, StoreUnavailable
from edgek.server.http.connection import ConnectionLimits
from edgek.server.http.messages import Peer as ApiPeer
from edgek.server.http.messages import Reply
from edgek.server.listener import Server
from edgek.util.net import sockets
from tests.shell.agent.peers.tls_pair import SYNC, _ended, echo, pair, together
from tests.support.cluster.peerkit import line, make_host, running, until

DAY_S = 86_400


async def test_both_sides_know_who_the_other_is(tmp_path):
    first, second = await pair(tmp_path)
    async with together(first, second):
        got, peer = await echo(second, first)
        assert (got, peer.name, peer.node_id) == (b"hello", "n1", first.trust.node_id)
        got, peer = await echo(first, second)
        assert (got, peer.name) == (b"hello", "n2")
    assert [(p.name, p.public_key, p.remote) for p in first.served] == [
        ("n2", second.trust.key.public, "127.0.0.1")
    ]


async def test_a_certificate_is_renewed_at_half_its_life_for_new_connections(tmp_path):
    first, second = await pair(tmp_path)
    async with together(first, second):
        await echo(second, first)
        renewed = second.peers._contexts
        assert renewed.renewals == 1
        open_, _ = await second.peers.dialer.dial(first.peer(), SYNC)
        second.clock[0] += 3.4 * DAY_S
        await echo(second, first)
        assert renewed.renewals == 1
        second.clock[0] += 0.2 * DAY_S
        await echo(second, first)
        assert renewed.renewals == 2
        await open_.send_all(b"still")
        assert await open_.receive_some() == b"still"
        await open_.aclose()


async def test_a_full_disk_keeps_nobody_from_its_certificate(tmp_path, monkeypatch):
    first, second = await pair(tmp_path)
    async with together(first, second):
        await echo(second, first)
        second.clock[0] += 20 * DAY_S

        def full(*_: object, **__: object) -> None:
            raise StoreUnavailable("write node.crt: No space left on device")

        monkeypatch.setattr("edgek.util.files.write_private", full)
        await echo(second, first)
        assert second.peers._contexts.renewals == 1
        monkeypatch.undo()
        second.clock[0] += RETRY_S
        await echo(second, first)
        assert second.peers._contexts.renewals == 2


@pytest.mark.parametrize("late_s", [60 * DAY_S, -50 * 365 * DAY_S])
async def test_one_whose_clock_is_far_off_comes_back_by_its_pinned_key(tmp_path, late_s):
    """Off past its expiry, or a board that boots in 1970: both ways."""
    first, second = await pair(tmp_path)
    second.clock[0] += late_s
    async with together(first, second):
        assert (await echo(second, first))[0] == b"hello"
        assert (await echo(first, second))[0] == b"hello"


async def test_a_member_admitted_elsewhere_is_taken_before_its_member_object_comes(tmp_path):
    first, second = await pair(tmp_path)
    third = make_host(tmp_path / "3", "n3")
    async with together(first, second):
        await third.cluster.join(line(first), "")
        newcomer = make_host(tmp_path / "3", "n3")
        assert second.peers.directory.pin("n3") is None
        await newcomer.knows(second)
        assert (await echo(newcomer, second))[0] == b"hello"
        newcomer.clock[0] -= 30 * DAY_S
        with pytest.raises(PeerRefused, match="certificate has expired or is not valid yet"):
            await echo(newcomer, second)


async def test_a_joining_host_takes_its_issuer_for_no_former_host_of_that_name(tmp_path):
    first, _ = await pair(tmp_path)
    caught_up = trio.Event()
    second = make_host(tmp_path / "2", "n2", caught_up=caught_up)
    async with together(first, second):
        stream, _ = await first.peers.dialer.dial(second.peer(), SYNC)
        await second.store.commit([Delete(ObjectKey("Member", "", "n1"))])
        assert (await echo(first, second))[0] == b"hello"
        await second.knows(make_host(tmp_path / "former", "n1"))
        assert (await echo(first, second))[0] == b"hello"
        await stream.send_all(b"hello")
        assert await stream.receive_some() == b"hello"
        caught_up.set()  # The store is complete, and still has the other host.
        with trio.fail_after(30):
            assert await _ended(stream)
        await stream.aclose()
        with pytest.raises(PeerRefused, match="does not match the member"):
            await echo(first, second)


@pytest.mark.parametrize("replays_its_member", [False, True])
async def test_a_joining_host_talks_to_no_removed_one(tmp_path, replays_its_member):
    first, removed = await pair(tmp_path)
    async with together(first, removed):
        first.peers.remember()
        await first.cluster.remove_node("n2", force=False)
        await make_host(tmp_path / "3", "n3").cluster.join(line(first), "")
        new = make_host(tmp_path / "3", "n3", caught_up=trio.Event())
        async with running(new, found=False):
            new.members.show(first.peer(), removed.peer())
            if replays_its_member:
                await new.knows(removed)
            new.peers.remember()
            for ends in ((removed, new), (new, removed)):
                with pytest.raises(PeerRefused, match="n2: a host that is still copying"):
                    await echo(*ends)
            assert new.peers.directory.dialable(new.members.view.others()) == [first.peer()]
            assert (await echo(first, new))[0] == b"hello"


async def test_a_joining_host_talks_to_a_member_that_was_away_and_later_to_all(tmp_path):
    first, away = await pair(tmp_path)
    caught_up = trio.Event()
    async with together(first, away):
        first.peers.remember()
        first.lost(away)
        for name in ("n3", "n4"):
            await make_host(tmp_path / name, name).cluster.join(line(first), "")
        new = make_host(tmp_path / "n3", "n3", caught_up=caught_up)
        later = make_host(tmp_path / "n4", "n4")
        async with running(new, later, found=False):
            assert (await echo(new, away))[0] == b"hello"
            with pytest.raises(PeerRefused, match="still copying"):
                await echo(later, new)
            caught_up.set()
            assert (await echo(later, new))[0] == b"hello"


async def test_a_removed_member_is_refused_and_told_so(tmp_path):
    first, second = await pair(tmp_path)
    async with together(first, second):
        await echo(second, first)
        await first.cluster.remove_node("n2", force=False)
        with pytest.raises(
            PeerRefused, match=r"it refused the connection: .* removed from this cluster"
        ):
            await echo(second, first)
        with pytest.raises(PeerRefused, match="n2: it was removed"):
            await first.peers.dialer.dial(second.peer(), SYNC)
        assert first.peers.listener.statistics().refused == 1


async def test_another_cluster_is_refused_in_both_directions(tmp_path):
    first, _ = await pair(tmp_path)
    other = make_host(tmp_path / "o", "n2")
    async with together(first, other):
        with pytest.raises(PeerRefused, match="certificate is from another CA"):
            await other.peers.dialer.dial(first.peer(), SYNC)
        with pytest.raises(PeerRefused, match="certificate is from another CA"):
            await first.peers.dialer.dial(other.peer(), SYNC)
        context = tls.anonymous_client(SYNC)
        context.load_cert_chain(other.trust.certificate_path, other.trust.key_path)
        assert await raw(first, context, b"") == b"", "ended in the handshake"
        assert first.peers.listener.statistics().refused >= 2
    assert first.served == []


async def test_a_cloned_name_with_another_key_is_refused(tmp_path):
    first, second = await pair(tmp_path)
    twin = make_host(tmp_path / "t", "n2")
    async with together(first, second):
        await first.cluster.remove_node("n2", force=False)
        await twin.cluster.join(line(first), "")
        twin = make_host(tmp_path / "t", "n2")
        async with running(twin):
            await twin.knows(first)
            with pytest.raises(PeerRefused, match="does not match the member with that name"):
                await second.peers.dialer.dial(first.peer(), SYNC)
            assert (await echo(twin, first))[0] == b"hello"


async def test_an_address_where_another_member_answers_is_named(tmp_path):
    first, second = await pair(tmp_path)
    async with together(first, second):
        wrong = first.peer(name="n3", node_id="f" * 16)
        with pytest.raises(PeerRefused, match=r"n1 .* answers there, not n3"):
            await second.peers.dialer.dial(wrong, SYNC)
        with pytest.raises(PeerUnavailable, match="address is not known"):
            await second.peers.dialer.dial(Peer(name="n9", node_id="9" * 16), SYNC)
        with pytest.raises(PeerRefused, match=r"does not support edgek-later/9"):
            await second.peers.dialer.dial(first.peer(), "edgek-later/9")


async def test_nobody_there_nobody_answering_and_something_else_there(tmp_path, monkeypatch):
    first, second = await pair(tmp_path)
    async with together(first, second), trio.open_nursery() as nursery:
        with pytest.raises(PeerUnavailable, match=r"\(127\.0\.0\.1:1\): Connection refused"):
            await second.peers.dialer.dial(first.peer(peer_port=1), SYNC)

        async def ssh(stream):
            await stream.send_all(b"SSH-2.0-OpenSSH_9.2\r\n")
            await stream.receive_some()

        places = await nursery.start(trio.serve_tcp, ssh, 0)
        port = places[0].socket.getsockname()[1]
        with pytest.raises(PeerRefused, match="does not use TLS"):
            await second.peers.dialer.dial(first.peer(peer_port=port), SYNC)

        async def mute(stream):
            await trio.sleep_forever()

        places = await nursery.start(trio.serve_tcp, mute, 0)
        monkeypatch.setattr(dialer, "DIAL_TIMEOUT_S", 0.2)
        with pytest.raises(PeerUnavailable, match="no answer in"):
            await second.peers.dialer.dial(
                first.peer(peer_port=places[0].socket.getsockname()[1]), SYNC
            )
        nursery.cancel_scope.cancel()


# --- bad input --------------------------------------------------------------------------------


async def raw(host, context, data, protocol=None):
    """TLS by hand; what comes back until the end."""
    tcp = await trio.open_tcp_stream("127.0.0.1", host.port)
    stream = trio.SSLStream(tcp, context, https_compatible=True)
    got = b""
    try:
        await stream.do_handshake()
        if data:
            await stream.send_all(data)
        while part := await stream.receive_some():
            got += part
    finally:
        await trio.aclose_forcefully(tcp)
    return got


async def test_random_bytes_on_the_port_cost_nothing_but_themselves(tmp_path):
    first, second = await pair(tmp_path)
    rng = random.Random(7)
    async with together(first, second):
        first.peers.listener._handshake_timeout_s = math.inf  # It must not be what ends them.
        for size in (0, 1, 5, 100, 2000, 50_000):
            tcp = await trio.open_tcp_stream("127.0.0.1", first.port)
            with trio.move_on_after(2):
                try:
                    await tcp.send_all(rng.randbytes(size))
                    await tcp.send_eof()
                    while await tcp.receive_some():
                        pass
                except trio.BrokenResourceError:
                    pass
            await tcp.aclose()
        hello = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n"
        async with await trio.open_tcp_stream("127.0.0.1", first.port) as tcp:
            await tcp.send_all(hello)
            with trio.fail_after(30):
                while await tcp.receive_some():
                    pass
        assert (await echo(second, first))[0] == b"hello"
        await until(lambda: not first.peers.listener.statistics().open)


async def test_half_open_and_slow_ones_end_at_the_deadline(tmp_path):
    first = make_host(tmp_path / "1", "n1")
    async with running(first):  # A member's own handshake could miss so short a deadline too.
        first.peers.listener._handshake_timeout_s = 0.3
        silent = await trio.open_tcp_stream("127.0.0.1", first.port)
        dripping = await trio.open_tcp_stream("127.0.0.1", first.port)
        head = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"

        async def drip():
            for byte in (head * 50)[:500]:  # It is less than the record that it announces.
                try:
                    await dripping.send_all(bytes([byte]))
                except trio.BrokenResourceError:
                    return
                await trio.sleep(0.1)

        with trio.fail_after(30):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(drip)
                assert await _ended(silent)
                assert await _ended(dripping)
                nursery.cancel_scope.cancel()
        assert first.peers.listener.statistics().refused == 2
        await silent.aclose()
        await dripping.aclose()


async def test_who_names_no_protocol_or_shows_no_certificate_is_refused(tmp_path):
    first, second = await pair(tmp_path)
    async with together(first, second):
        assert await raw(first, tls.anonymous_client("edgek-later/9"), b"") == b""
        said = await raw(first, tls.anonymous_client(SYNC), b"")
        assert b"sent no certificate" in said
        none = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        none.check_hostname, none.verify_mode = False, ssl.CERT_NONE
        assert await raw(first, none, b"") == b""
        old = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        old.check_hostname, old.verify_mode = False, ssl.CERT_NONE
        old.maximum_version = ssl.TLSVersion.TLSv1_2
        with pytest.raises(trio.BrokenResourceError):
            await raw(first, old, b"")
    assert first.served == []


async def join_says(host, data):
    """What the issuer answers to `data` after its hello."""
    got = await raw(host, tls.anonymous_client(joining.ALPN), data)
    size = joining.length_of(got[: joining.HEAD.size], 1 << 20)
    rest = got[joining.HEAD.size + size :]
    return joining.parse(rest[joining.HEAD.size :]) if rest else {}


async def test_giant_frames_future_versions_and_nonsense_in_a_join_are_answered(tmp_path):
    first = make_host(tmp_path / "1", "n1")
    async with running(first):
        giant = joining.HEAD.pack(1, 1 << 31)
        assert "limit of 16384" in (await join_says(first, giant))["refusal"]["message"]
        future = joining.HEAD.pack(2, 10) + b"0123456789"
        assert "protocol version 2" in (await join_says(first, future))["refusal"]["message"]
        for body in (b"nonsense", b"[]", b'{"ask": 5}', b'{"ask": {"name": "/etc"}}'):
            data = joining.HEAD.pack(1, len(body)) + body
            assert (await join_says(first, data))["refusal"]["reason"] == "BadRequest"
        first.trust.tokens.issue(ttl_s=60, uses=1, now=first.clock[0])
    assert first.trust.tokens.issued.records[0].used == ()


async def test_a_join_that_says_nothing_more_ends(tmp_path, monkeypatch):
    monkeypatch.setattr(listener, "JOIN_TIMEOUT_S", 0.3)
    first = make_host(tmp_path / "1", "n1")
    async with running(first):
        with trio.fail_after(30):
            assert b"BEGIN CERTIFICATE" in await raw(
                first, tls.anonymous_client(joining.ALPN), b"\x01"
            )


async def test_unauthenticated_clients_of_one_address_cannot_crowd_out_members(tmp_path):
    first, second = await pair(tmp_path)
    async with running(first):  # nobody else dials here
        first.peers.listener._handshake_timeout_s = math.inf  # It must not be what ends them.
        streams = [
            await trio.open_tcp_stream("127.0.0.1", first.port)
            for _ in range(listener.UNAUTHENTICATED_PER_ADDRESS_MAX)
        ]
        await until(lambda: first.peers.listener.statistics().accepted == len(streams))
        beyond = await trio.open_tcp_stream("127.0.0.1", first.port)
        with trio.fail_after(30):
            assert await _ended(beyond)
        assert first.peers.listener.statistics().crowded == 1
        for stream in (*streams, beyond):
            await stream.aclose()
        await until(lambda: not first.peers.listener.statistics().open)
        assert (await echo(second, first))[0] == b"hello"


async def test_one_member_has_so_many_connections_and_no_more(tmp_path, monkeypatch):
    monkeypatch.setattr(listener, "CONNECTIONS_PER_MEMBER_MAX", 2)
    first, second = await pair(tmp_path)
    async with together(first, second):
        held = [await second.peers.dialer.dial(first.peer(), SYNC) for _ in range(2)]
        with pytest.raises(PeerRefused, match="too many connections: 2 from this member"):
            await second.peers.dialer.dial(first.peer(), SYNC)
        await held[0][0].aclose()
        await until(lambda: first.peers.listener.statistics().open == 1)
        assert (await echo(second, first))[0] == b"hello"
        await held[1][0].aclose()


async def test_a_handler_that_fails_costs_its_connection_only(tmp_path, caplog):
    first, second = await pair(tmp_path)

    async def broken(stream, peer):
        raise RuntimeError("a bug")

    async with together(first, second, handlers={SYNC: broken}):
        stream, _ = await second.peers.dialer.dial(first.peer(), SYNC)
        assert await _ended(stream)
        await stream.aclose()
        stream, _ = await second.peers.dialer.dial(first.peer(), SYNC)
        await stream.aclose()
    assert "a bug" in caplog.text


async def test_a_port_that_is_taken_does_not_keep_the_agent_from_starting(tmp_path, monkeypatch):
    monkeypatch.setattr(listener, "BIND_RETRY_S", 0.05)
    first = make_host(tmp_path / "1", "n1")
    taken = sockets.bind(0)
    port = taken[0].getsockname()[1]
    first.peers._port = port
    async with running(first):
        assert "in use" in first.peers.listener.problem
        for sock in taken:
            sock.close()
        await until(lambda: not first.peers.listener.problem)
        assert (await raw(first, tls.anonymous_client("edgek-later/9"), b"")) == b""
        assert first.port == port


def test_addresses_are_those_of_the_other_side():
    assert sockets.plain_address("::ffff:10.0.0.1") == "10.0.0.1"
    assert sockets.plain_address("fe80::1%eth0") == "fe80::1"


# --- the API for members ------------------------------------------------------------------------


async def test_http_is_served_to_members_and_says_who_asks(tmp_path):
    first, second = await pair(tmp_path)
    asked = []

    async def handler(request):
        asked.append((request.peer.node, request.path))
        return Reply.json({"hello": request.peer.node})

    server = Server(handler, ConnectionLimits(), 10)

    async def http(stream, peer):
        await server.attend(stream, ApiPeer(node=peer.name))

    async with together(first, second, handlers={"http/1.1": http}):
        stream, _ = await second.peers.dialer.dial(first.peer(), "http/1.1")
        answer = await get(stream, "/version")
        assert (answer[0], answer[1]) == (200, b'{"hello":"n2"}')
        assert (await get(stream, "/again"))[0] == 200, "kept alive"
        await stream.aclose()
        await first.cluster.remove_node("n2", force=False)
        stream, _ = await second.peers.dialer.dial(first.peer(), "http/1.1")
        status, body = await get(stream, "/version")
        await stream.aclose()
        assert status == 403
        assert b"was removed" in body
    assert asked == [("n2", "/version"), ("n2", "/again")]


async def get(stream, path):
    http = h11.Connection(h11.CLIENT)
    ask = h11.Request(method="GET", target=path, headers=[("host", "x")])
    await stream.send_all(http.send(ask) + http.send(h11.EndOfMessage()))
    body, status = b"", 0
    while not isinstance(event := http.next_event(), h11.EndOfMessage):
        if event is h11.NEED_DATA:
            http.receive_data(await stream.receive_some())
        elif isinstance(event, h11.Response):
            status = event.status_code
        elif isinstance(event, h11.Data):
            body += event.data
    return status, bytes(body)


def test_a_node_without_a_ca_says_what_to_restore(tmp_path):
    host = make_host(tmp_path, "n1")
    assert host.cluster.describe()["caFingerprint"]
    host.trust.ca_path.write_text("junk")
    host = make_host(tmp_path, "n1")
    with pytest.raises(Invalid, match="read certificate"):
        host.peers._contexts.server((SYNC,))


async def test_a_newcomer_of_1970_reaches_its_admitter_before_any_object_came(tmp_path):
    first, lone = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2", now=60.0)
    async with running(first):
        await lone.cluster.join(line(first), "")
        second = make_host(tmp_path / "2", "n2", now=120.0)
        assert second.store.get(ObjectKey("Member", "", "n1")) is None
        assert second.peers.directory.pin("n1").public_key == first.trust.key.public
        assert (await echo(second, first))[0] == b"hello"
        assert not second.trust.founder
        assert first.trust.founder


async def test_where_others_are_is_kept_for_the_next_start(tmp_path, monkeypatch):
    monkeypatch.setattr(task, "SAVE_DELAY_S", 0.01)
    first, second = await pair(tmp_path)
    assert first.trust.seeds() == ()
    assert first.trust.founder
    async with together(first, second):
        await until(lambda: first.trust.seeds())
        (seed,) = first.trust.seeds()
        assert not first.trust.founder, "with an empty store it would wait for its Member"
        assert (seed.name, seed.peer_port, seed.public_key) == (
            "n2", second.port, second.trust.key.public,
        )  # fmt: skip
        first.lost(second)
        first.peers.remember()
        assert first.trust.seeds() == (seed,), "cut off: what is known stays"
        moved = second.peer(address="10.9.9.9")
        first.members.show(moved)
        await until(lambda: first.trust.seeds()[0].address == "10.9.9.9")


async def test_what_a_removed_member_has_open_ends_at_once(tmp_path):
    first, second = await pair(tmp_path)
    async with together(first, second):
        stream, _ = await second.peers.dialer.dial(first.peer(), SYNC)
        await stream.send_all(b"hello")
        assert await stream.receive_some() == b"hello"
        await first.cluster.remove_node("n2", force=False)
        with trio.fail_after(30):
            assert await _ended(stream)
        await stream.aclose()
        assert first.peers.listener.statistics().open == 0
