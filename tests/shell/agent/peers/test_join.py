"""Joining over real TLS on loopback: who is let in, once, and what both sides have afterwards."""

import socket
import stat
from pathlib import Path

import pytest
import trio
import trio.testing
from attrs import evolve

from edgek.agent.configload import load
from edgek.agent.daemon import open_state
from edgek.agent.peers import imports, newcomer
from edgek.api import codec
from edgek.api.meta import ObjectKey
from edgek.cluster.security import identity, pending, tokens
from edgek.cluster.security.trust import chosen_address
from edgek.cluster.store.api import Create, Delete, Replace, key_in
from edgek.errors import (
    BadRequest,
    Conflict,
    EdgekError,
    Forbidden,
    Invalid,
    NotFound,
    PeerRefused,
    PeerUnavailable,
    StoreUnavailable,
    TokenRefused,
)
from edgek.host.facts import ranges
from edgek.util import files
from tests.support.cluster.peerkit import BLOCKS, line, make_host, running, until


def key_of(name):
    return ObjectKey("Member", "", name)


def blocks_of(store, name):
    return codec.structure_lenient(store.get(key_of(name))).spec.blocks


def config_map(name, **data):
    doc = {
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": "default"}, "data": data,
    }  # fmt: skip
    return Create(ObjectKey("ConfigMap", "default", name), doc)


async def joined(first, second, mode="", **fields):
    """`second` joins and starts again; the host that it then is."""
    await second.cluster.join(line(first, **fields), mode)
    return make_host(second.state_dir, second.who.node_name)


async def test_a_host_joins_and_is_a_member_after_its_restart(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    assert first.who.cluster_id != second.who.cluster_id
    async with running(first, second):
        said = await second.cluster.join(line(first), "")
        assert (said["cluster"], said["admittedBy"]) == (first.who.cluster_id, "n1")
        assert second.restarts == [1]
        assert second.cluster.describe()["cluster"] == second.who.cluster_id, "not before it starts"
    after = make_host(tmp_path / "2", "n2")
    assert after.who.cluster_id == first.who.cluster_id
    assert after.who.node_key != second.who.node_key, "a member is a new node: its logs start over"
    member = codec.structure_lenient(first.store.get(key_of("n2")))
    assert (member.spec.node_id, member.spec.public_key) == (
        after.trust.node_id, after.trust.key.public,
    )  # fmt: skip
    assert after.trust.ring == first.trust.ring
    assert after.trust.authority == first.trust.authority
    assert [(s.name, s.address, s.peer_port) for s in after.trust.seeds()] == [
        ("n1", "127.0.0.1", first.port)
    ]
    assert not (tmp_path / "2" / pending.FILE).exists()
    await first.knows(after)
    await after.knows(first)
    async with running(first, after):
        stream, peer = await after.peers.dialer.dial(first.peer(), "edgek-sync/1")
        assert (peer.name, peer.node_id) == ("n1", first.trust.node_id)
        await stream.send_all(b"hello")
        assert await stream.receive_some() == b"hello"
        await stream.aclose()
    assert [p.name for p in first.served] == ["n2"]


async def test_half_of_the_issuers_blocks_are_transferred_and_none_is_held_twice(tmp_path):
    first = make_host(tmp_path / "1", "n1")
    others = [make_host(tmp_path / n, n) for n in ("n2", "n3")]
    async with running(first):
        for other in others:
            await joined(first, other)
    held = [blocks_of(first.store, n) for n in ("n1", "n2", "n3")]
    assert [b.pods for b in held] == [BLOCKS.pods[:1], BLOCKS.pods[2:], BLOCKS.pods[1:2]]
    for kind in ("pods", "services", "node_ports"):
        every = [part for b in held for part in getattr(b, kind)]
        assert sorted(every) == sorted(getattr(BLOCKS, kind))


async def test_a_token_admits_one_host_and_names_who_used_it(tmp_path):
    first = make_host(tmp_path / "1", "n1")
    second, third = make_host(tmp_path / "2", "n2"), make_host(tmp_path / "3", "n3")
    async with running(first):
        token = line(first)
        await second.cluster.join(token, "")
        with pytest.raises(TokenRefused, match="already used by n2"):
            await third.cluster.join(token, "")
        assert first.store.get(key_of("n3")) is None
        assert not (tmp_path / "3" / pending.FILE).exists()
        assert third.restarts == []


async def test_who_lost_the_answer_may_ask_again(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    async with running(first):
        token = line(first)
        await second.cluster.join(token, "")
        was = first.store.get(key_of("n2"))
        (tmp_path / "2" / pending.FILE).unlink()  # it crashed before the answer came
        again = make_host(tmp_path / "2", "n2")
        await again.cluster.join(token, "")
        assert first.store.get(key_of("n2")) == was
    assert make_host(tmp_path / "2", "n2").who.cluster_id == first.who.cluster_id


async def test_a_use_is_on_disk_before_anybody_is_admitted(tmp_path):
    """The issuer dies after counting: the same host may ask again, another may not."""
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    third = make_host(tmp_path / "3", "n3")
    async with running(first):
        token = line(first)
        commit = first.store.commit

        async def dies(_writes):
            raise StoreUnavailable("write: power is gone")

        first.store.commit = dies
        with pytest.raises(Exception, match="power is gone"):
            await second.cluster.join(token, "")
        first.store.commit = commit
        port = first.port
    later = make_host(tmp_path / "1", "n1", disk=first.store.disk)
    later.peers._port = port
    async with running(later):
        with pytest.raises(TokenRefused, match="already used by n2"):
            await third.cluster.join(token, "")
        await second.cluster.join(token, "")
    assert later.store.get(key_of("n2")) is not None


async def test_tokens_that_are_expired_revoked_unknown_or_of_a_wrong_clock_say_so(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    async with running(first):
        first.clock[0] = float(int(first.clock[0]))
        made = first.cluster.create_token(60, 1)
        first.clock[0] += 61
        with pytest.raises(TokenRefused, match="expired 1 s ago"):
            await second.cluster.join(made["token"], "")
        first.clock[0] -= 3600
        with pytest.raises(TokenRefused, match="clock is wrong: it shows a time 3539 s before"):
            await second.cluster.join(made["token"], "")
        first.clock[0] += 3550
        first.cluster.revoke_token(made["id"])
        with pytest.raises(TokenRefused, match="revoked"):
            await second.cluster.join(made["token"], "")
        stranger = tokens.decode(made["token"])
        forged = tokens.Token("00" * 6, bytes(16), stranger.fingerprint, stranger.issuers)
        with pytest.raises(TokenRefused, match="does not know it"):
            await second.cluster.join(tokens.encode(forged), "")
        with pytest.raises(NotFound, match="has no such token"):
            second.cluster.revoke_token(made["id"])


async def test_a_token_for_another_ca_is_not_shown_to_the_wrong_node(tmp_path):
    """The address now belongs to a node of another cluster: it never sees the secret."""
    first, other = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "o", "o1")
    second = make_host(tmp_path / "2", "n2")
    async with running(first, other):
        token = tokens.decode(line(first))
        moved = tokens.Token(
            token.id, token.secret, token.fingerprint, (f"127.0.0.1:{other.port}",)
        )
        seen = []
        read_ask = other.peers.admission.admit

        async def watch(ask, *rest):
            seen.append(ask)
            return await read_ask(ask, *rest)

        other.peers.admission.admit = watch
        with pytest.raises(TokenRefused, match="does not belong to the token's cluster"):
            await second.cluster.join(tokens.encode(moved), "")
        assert seen == []
        both = evolve(token, issuers=(*moved.issuers, *token.issuers))
        assert (await second.cluster.join(tokens.encode(both), ""))["admittedBy"] == "n1"
        assert seen == []
    after = make_host(second.state_dir, "n2")
    assert chosen_address(first.state_dir) == chosen_address(after.state_dir) == ""


NAT, LAN = "127.0.0.1", "127.0.0.2"


def only_at(address, host):
    """A token of that host, as it works for a host that reaches only one of its addresses."""
    return tokens.encode(evolve(tokens.decode(line(host)), issuers=(f"{address}:{host.port}",)))


async def test_a_lone_issuer_moves_to_the_address_that_is_reached_and_a_member_stays(tmp_path):
    first = make_host(tmp_path / "1", "n1", interfaces=(LAN, NAT))
    second = make_host(tmp_path / "2", "n2", interfaces=(NAT,))
    third = make_host(tmp_path / "3", "n3")
    async with running(first):
        second.peers._port = first.port
        with pytest.raises(PeerUnavailable, match="is also this host's own address") as refused:
            await second.cluster.join(only_at(NAT, first), "")  # as an older edgek makes it
        assert "set node_ip" in refused.value.hint
        token = line(first, uses=2)
        await second.cluster.join(token, "")
        assert chosen_address(first.state_dir) == LAN
        assert [s.address for s in make_host(second.state_dir, "n2").trust.seeds()] == [LAN]

        with pytest.raises(PeerRefused, match=f"at {NAT}, but the members use {LAN}") as refused:
            await third.cluster.join(only_at(NAT, first), "")
        assert f'node_ip = "{NAT}"' in refused.value.hint
        assert f"on n2 the address that `ip route get {NAT}` shows" in refused.value.hint
        assert first.store.get(key_of("n3")) is None
        await third.cluster.join(token, "")  # Its first address is refused, and its second works.
        assert chosen_address(first.state_dir) == LAN


async def test_a_host_that_announces_an_address_of_the_issuer_is_refused(tmp_path):
    first = make_host(tmp_path / "1", "n1", interfaces=(NAT, LAN))
    second = make_host(tmp_path / "2", "n2", node_ip=LAN)
    async with running(first):
        with pytest.raises(Forbidden, match=f"its address {LAN} is also one of n1") as refused:
            await second.cluster.join(line(first), "")
        assert "node_ip" in refused.value.hint
        assert NAT not in refused.value.hint, "the connection's source may be a router's address"
        assert first.cluster.list_tokens()["tokens"][0]["state"] == "usable"


async def test_a_token_holds_only_node_ip_if_that_is_set(tmp_path):
    first = make_host(tmp_path / "1", "n1", interfaces=(NAT, LAN), node_ip=NAT)
    async with running(first):
        assert tokens.decode(line(first)).issuers == (f"{NAT}:{first.port}",)


async def test_an_issuer_that_is_not_there_is_named_with_every_address(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    async with running(first):
        token = tokens.decode(line(first))
    issuers = ("127.0.0.1:1", *token.issuers)
    dead = tokens.Token(token.id, token.secret, token.fingerprint, issuers)
    with pytest.raises(
        PeerUnavailable, match="cannot reach the node that created the token"
    ) as got:
        await second.cluster.join(tokens.encode(dead), "")
    assert all(issuer in str(got.value) for issuer in issuers)


async def test_two_nodes_with_one_name_are_told_apart(tmp_path):
    first = make_host(tmp_path / "1", "n1")
    second, twin = make_host(tmp_path / "2", "n2"), make_host(tmp_path / "t", "n2")
    namesake = make_host(tmp_path / "n", "n1")
    async with running(first):
        after = await joined(first, second)
        async with running(after):
            await first.knows(after)
            with pytest.raises(Forbidden, match='running node already has the name "n2"'):
                await twin.cluster.join(line(first), "")
            with pytest.raises(Forbidden, match='running node already has the name "n1"'):
                await namesake.cluster.join(line(first), "")
            first.lost(after)
            with pytest.raises(Forbidden, match='unreachable member already has the name "n2"'):
                await twin.cluster.join(token := line(first), "")
            removed = await first.cluster.remove_node("n2", force=False)
            assert removed == {"node": "n2", "live": False, "pods": 0, "barePods": []}
            again = await _join_again(twin, token)
            assert again.who.cluster_id == first.who.cluster_id


async def _join_again(twin, token):
    """With the token of the refusal: it was not used up by it."""
    await twin.cluster.join(token, "")
    return make_host(twin.state_dir, twin.who.node_name)


async def test_a_host_whose_name_is_taken_joins_under_another(tmp_path, monkeypatch):
    """Two boards fresh from their image are both called raspberrypi."""
    monkeypatch.setattr(socket, "gethostname", lambda: "raspberrypi")
    config = load({"state_dir": str(tmp_path / "2")}, {})
    first, second = (make_host(tmp_path / n, "raspberrypi") for n in "12")
    async with running(first, second):
        with pytest.raises(
            Forbidden, match='running node already has the name "raspberrypi"'
        ) as refusal:
            await second.cluster.join(line(first), "")
        assert "edgek join TOKEN --name NAME" in refusal.value.hint
        said = await second.cluster.join(line(first), "", "attic")
        assert said["node"] == "attic"
    config = load({"state_dir": str(tmp_path / "2")}, {})
    assert config.node_name == "attic", "before anything of the join was applied"
    after = make_host(config.state_dir, config.node_name)
    assert (after.who.node_name, after.who.cluster_id) == ("attic", first.who.cluster_id)
    assert load({"state_dir": str(tmp_path / "2")}, {}).node_name == "attic"


async def test_a_name_that_settings_state_is_not_changed_by_a_join(tmp_path):
    first = make_host(tmp_path / "1", "n1")
    second = make_host(tmp_path / "2", "n2", node_name_stated=True)
    async with running(first, second):
        with pytest.raises(Conflict, match="this host's settings set node_name to n2"):
            await second.cluster.join(line(first), "", "attic")
        assert (await second.cluster.join(line(first), "", "n2"))["node"] == "n2"


async def test_a_removed_node_may_join_again_under_its_name(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    async with running(first):
        once = await joined(first, second)
        await first.knows(once)
        await first.cluster.remove_node("n2", force=False)
        assert first.store.get(key_of("n2")) is None
        (tmp_path / "2" / pending.STORE).mkdir()
        twice = await joined(first, once)
        assert twice.who.cluster_id == once.who.cluster_id
        assert twice.who.node_key != once.who.node_key
        assert (tmp_path / "2" / pending.STORE_BEFORE).exists(), "its old store stays out of it"


async def test_the_refusal_names_the_settings_that_differ(tmp_path):
    first = make_host(tmp_path / "1", "n1")
    other = {"pod_cidr": "10.99.0.0/16", "cluster_domain": "lab", "ipv6_prefix": ""}
    second = make_host(tmp_path / "2", "n2", **other)
    async with running(first):
        token = line(first)
        with pytest.raises(Forbidden) as refused:
            await second.cluster.join(token, "")
        assert "pod_cidr is 10.42.0.0/16 in the cluster and 10.99.0.0/16 on" in str(refused.value)
        assert "cluster_domain is cluster.local in the cluster and lab on" in str(refused.value)
        assert "ipv6_prefix is fd65:6467:6b::/96 in the cluster and none on" in str(refused.value)
        assert first.cluster.list_tokens()["tokens"][0]["state"] == "usable", "not used up by it"


@pytest.mark.parametrize(
    ("ours", "theirs"), [("10.42.0.0/16", "10.44.0.0/16"), ("10.44.0.0/16", "10.42.0.0/16")]
)
async def test_a_host_takes_the_ranges_that_its_settings_leave_open(tmp_path, ours, theirs):
    first = make_host(tmp_path / "1", "n1", pod_cidr=theirs)
    second = make_host(tmp_path / "2", "n2", pod_cidr=ours, open_ranges=("pod_cidr",))
    ranges.save(second.state_dir, ranges.unusual({"pod_cidr": ours}))
    async with running(first):
        await second.cluster.join(line(first), "")
    before = load({"state_dir": str(second.state_dir)}, {})
    assert before.pod_cidr == ours
    assert open_state(before)[0].pod_cidr == theirs
    assert load({"state_dir": str(second.state_dir)}, {}).pod_cidr == theirs


async def test_a_key_that_is_not_held_is_not_admitted(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    async with running(first):
        token = tokens.decode(line(first))
        key, other = second.trust.key, first.trust.key
        who = newcomer.Newcomer("n2", type(key)(other.public, key.file), "", {})
        with pytest.raises(Forbidden, match="signature does not match its key"):
            await newcomer.ask(token, who)
        assert first.store.get(key_of("n2")) is None


async def test_a_host_that_holds_objects_says_what_becomes_of_them(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    await second.store.commit([config_map("mine", a="1"), config_map("both", a="2")])
    await first.store.commit([config_map("both", a="theirs")])
    async with running(first, second):
        with pytest.raises(
            Conflict, match="ConfigMap default/both, ConfigMap default/mine"
        ) as held:
            await second.cluster.join(line(first), "")
        assert "--import" in held.value.hint
        assert "--discard" in held.value.hint
        said = await second.cluster.join(line(first), "import")
        assert (said["imported"], said["discarded"]) == (2, 0)
    after = make_host(tmp_path / "2", "n2", disk=None)
    assert after.cluster.describe()["importing"]
    await after.store.commit([config_map("both", a="theirs")])  # replicated by now
    assert await imports.apply_saved(after.state_dir, after.store, after.config) == (1, 1)
    assert after.store.get(ObjectKey("ConfigMap", "default", "mine"))["data"] == {"a": "1"}
    assert after.store.get(ObjectKey("ConfigMap", "default", "both"))["data"] == {"a": "theirs"}
    assert not after.cluster.describe()["importing"]
    assert (after.state_dir / imports.SKIPPED_FILE).exists(), "what was skipped is not lost"
    assert await imports.apply_saved(after.state_dir, after.store, after.config) == (0, 0)


async def test_an_import_that_was_cut_short_is_repeated_without_harm(tmp_path, monkeypatch):
    host = make_host(tmp_path / "1", "n1")
    source = make_host(tmp_path / "2", "n2")
    await source.store.commit([config_map("a", x="1")])
    imports.save(host.state_dir, imports.user_objects(source.store))
    assert not host.cluster.describe()["importing"], "the join has not come about yet"
    pending.schedule_import(host.state_dir)

    def full(_path):
        raise StoreUnavailable("remove: the disk is gone")

    with monkeypatch.context() as patched:
        patched.setattr(files, "remove", full)
        with pytest.raises(StoreUnavailable):
            await imports.apply_saved(host.state_dir, host.store, host.config)
    assert await imports.apply_saved(host.state_dir, host.store, host.config) == (0, 0)
    assert not (host.state_dir / imports.SKIPPED_FILE).exists(), "it is the same object"


async def test_discard_drops_the_objects_and_keeps_the_old_store(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    await second.store.commit([config_map("mine")])
    (tmp_path / "2" / pending.STORE).mkdir()
    async with running(first):
        said = await second.cluster.join(line(first), "discard")
        assert said["discarded"] == 1
    after = make_host(tmp_path / "2", "n2")
    assert not after.cluster.describe()["importing"]
    assert (tmp_path / "2" / pending.STORE_BEFORE).is_dir()
    assert pending.former_clusters(tmp_path / "2") == (second.who.cluster_id,)


async def test_imported_objects_lose_what_the_old_cluster_gave_them(tmp_path):
    host = make_host(tmp_path / "1", "n1")
    service = {
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "s", "namespace": "default"},
        "spec": {
            "clusterIP": "fd00::a2b:9", "clusterIPs": ["fd00::a2b:9", "10.43.0.9"],
            "ipFamilies": ["IPv6", "IPv4"], "ipFamilyPolicy": "PreferDualStack", "type": "NodePort",
            "selector": {"app": "s"},
            "ports": [{"port": 80, "nodePort": 30080, "protocol": "TCP", "targetPort": 80}],
        },
    }  # fmt: skip
    headless = {
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "h", "namespace": "default"},
        "spec": {"clusterIP": "None", "selector": {"app": "s"}, "ports": [{"port": 80}]},
    }  # fmt: skip
    child = config_map("child").doc | {
        "metadata": {"name": "child", "namespace": "default", "ownerReferences": [
            {"apiVersion": "v1", "kind": "ConfigMap", "name": "x", "uid": "u"}
        ]}
    }  # fmt: skip
    await host.store.commit([
        Create(ObjectKey("Service", "default", "s"), service),
        Create(ObjectKey("Service", "default", "h"), headless),
        Create(ObjectKey("ConfigMap", "default", "child"), child),
        Create(ObjectKey("Namespace", "", "default"), {
            "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}),
        Create(ObjectKey("Namespace", "", "shop"), {
            "apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "shop"}}),
    ])  # fmt: skip
    found = imports.user_objects(host.store)
    assert [str(key_in(d)) for d in found] == [
        "Namespace shop", "Service default/h", "Service default/s",
    ]  # fmt: skip
    imports.save(host.state_dir, found)
    pending.schedule_import(host.state_dir)
    assert b"Service" not in (host.state_dir / pending.IMPORT_FILE).read_bytes(), "sealed"
    saved = imports.saved(host.state_dir)
    assert saved is not None
    assert saved[1]["spec"]["clusterIP"] == "None"
    assert not {"clusterIP", "clusterIPs"} & saved[2]["spec"].keys()
    assert saved[2]["spec"]["ipFamilies"] == ["IPv6", "IPv4"], "which comes first was chosen"
    assert "nodePort" not in saved[2]["spec"]["ports"][0]
    assert "uid" not in saved[2]["metadata"]


async def test_a_join_that_came_to_nothing_imports_nothing(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    await second.store.commit([config_map("mine", a="1")])
    async with running(first):
        token = line(first)
    with pytest.raises(EdgekError):  # nobody is there
        await second.cluster.join(token, "import")
    again = make_host(tmp_path / "2", "n2")
    assert not again.cluster.describe()["importing"]
    assert await imports.apply_saved(again.state_dir, again.store, again.config) == (0, 0)


async def test_what_was_bound_to_a_host_stays_so_under_its_new_name(tmp_path):
    host = make_host(tmp_path / "1", "n1")
    containers = [{"name": "c", "image": "x:1"}]
    here = {"nodeSelector": {"kubernetes.io/hostname": "n1"}, "containers": containers}
    labels = {"matchLabels": {"app": "web"}}
    template = {"metadata": {"labels": {"app": "web"}}, "spec": here}
    await host.store.commit([
        Create(ObjectKey("Pod", "default", "p"), {
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "default"},
            "spec": {"nodeName": "n1", "containers": containers}}),
        Create(ObjectKey("Deployment", "default", "web"), {
            "apiVersion": "apps/v1", "kind": "Deployment",
            "metadata": {"name": "web", "namespace": "default"},
            "spec": {"selector": labels, "template": template}}),
    ])  # fmt: skip
    imports.save(host.state_dir, imports.user_objects(host.store), ("n1", "attic"))
    pending.schedule_import(host.state_dir)
    saved = {doc["kind"]: doc["spec"] for doc in imports.saved(host.state_dir) or ()}
    assert saved["Pod"]["nodeName"] == "attic"
    selector = saved["Deployment"]["template"]["spec"]["nodeSelector"]
    assert selector == {"kubernetes.io/hostname": "attic"}


async def test_an_import_that_is_too_large_is_refused_before_any_change(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "FILE_BYTES_MAX", 10_000)
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    await second.store.commit([config_map("mine", a="x" * 20_000)])
    async with running(first):
        with pytest.raises(Invalid, match="this host's objects take"):
            await second.cluster.join(line(first), "import")
    assert second.restarts == []


async def test_skipped_secrets_are_not_left_in_plain_text(tmp_path):
    host = make_host(tmp_path / "1", "n1")
    secret = {
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s", "namespace": "default"},
        "data": {"p": "aHVudGVyMg=="},
    }  # fmt: skip
    key = ObjectKey("Secret", "default", "s")
    await host.store.commit([Create(key, secret)])
    imports.save(host.state_dir, imports.user_objects(host.store))
    pending.schedule_import(host.state_dir)
    await host.store.commit([Replace(key, {**secret, "data": {"p": "b3RoZXI="}})])
    assert await imports.apply_saved(host.state_dir, host.store, host.config) == (0, 1)
    left = (host.state_dir / imports.SKIPPED_FILE).read_bytes()
    assert b'"p"' in left
    assert b"aHVudGVy" not in left


async def test_a_member_of_many_joins_nobody_else(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    third = make_host(tmp_path / "3", "n3")
    async with running(first, third):
        after = await joined(first, second)
        await after.knows(first, after)
        with pytest.raises(Forbidden, match="a cluster of 2 members"):
            await after.cluster.join(line(third), "")
        await first.knows(after)
        with pytest.raises(Forbidden, match="this host created that token"):
            await first.cluster.join(line(first), "")
        with pytest.raises(Forbidden, match='running node already has the name "n2"'):
            await after.cluster.join(line(first), "")
        assert after.restarts == []


async def test_a_host_that_is_told_of_its_removal_joins_another_cluster(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    third = make_host(tmp_path / "3", "n3")
    async with running(first, third):
        after = await joined(first, second)
        await after.knows(first, after)
        after.members.view = evolve(after.members.view, removed_by="n1")
        said = await after.cluster.join(line(third), "discard")
    assert (said["cluster"], after.restarts) == (third.who.cluster_id, [1])


async def test_a_removed_host_that_has_not_heard_of_it_joins_again_without_what_it_holds(tmp_path):
    """Its store is full of the cluster's objects, deleted ones perhaps among them."""
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    async with running(first):
        after = await joined(first, second)
        await first.knows(after)
        await after.knows(first, after)
        await after.store.commit([config_map("old")])
        await first.cluster.remove_node("n2", force=False)
        with pytest.raises(Conflict, match="already has objects: ConfigMap default/old"):
            await after.cluster.join(line(first), "")
        with pytest.raises(Forbidden, match="from that same cluster, which may have deleted"):
            await after.cluster.join(line(first), "import")
        await after.cluster.join(line(first), "discard")
        again = make_host(tmp_path / "2", "n2")
        assert again.who.cluster_id == first.who.cluster_id
        assert again.who.node_key != after.who.node_key
        assert first.store.get(key_of("n2"))["spec"]["nodeID"] == again.trust.node_id


async def test_the_import_waits_for_the_clusters_objects(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    await second.store.commit([config_map("mine", a="1")])
    async with running(first):
        await second.cluster.join(line(first), "import")
        after = make_host(tmp_path / "2", "n2")
        async with running(after, found=False):
            await after.knows(first)
            await trio.testing.wait_all_tasks_blocked()
            mine = ObjectKey("ConfigMap", "default", "mine")
            assert after.store.get(mine) is None
            await after.knows(after)  # its own Member comes through
            await until(lambda: after.store.get(mine) is not None)
            await until(lambda: not after.cluster.describe()["importing"])


async def test_members_shows_those_that_are_and_no_removed_one(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    async with running(first):
        after = await joined(first, second)

        def states():
            rows = first.cluster.members(trio.current_time())["members"]
            return {row["name"]: row["state"] for row in rows}

        assert states() == {"n1": "alive", "n2": "unheard"}
        await first.knows(after)
        assert states() == {"n1": "alive", "n2": "alive"}
        first.members.show(evolve(after.peer(), restarting=True))
        assert states()["n2"] == "restarting"
        await first.knows(after)
        first.members.show(make_host(tmp_path / "3", "n3").peer())
        assert states()["n3"] == "alive", "admitted elsewhere: its Member is on the way"
        await first.cluster.remove_node("n2", force=False)
        assert "n2" not in states(), "though gossip still hears it"


async def test_removing_itself_needs_force(tmp_path):
    host = make_host(tmp_path / "1", "n1")
    async with running(host):
        with pytest.raises(Forbidden, match="cannot remove itself"):
            await host.cluster.remove_node("n1", force=False)
        with pytest.raises(NotFound):
            await host.cluster.remove_node("nobody", force=False)
        host.voters.add("n7")
        with pytest.raises(Forbidden, match="is a fencing voter"):
            await host.cluster.remove_node("n7", force=False)
        assert (await host.cluster.remove_node("n1", force=True))["node"] == "n1"


async def test_nothing_secret_is_readable_or_logged(tmp_path, caplog):
    caplog.set_level("DEBUG")
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    async with running(first):
        token = line(first)
        await second.cluster.join(token, "")
        with pytest.raises(TokenRefused):
            await make_host(tmp_path / "3", "n3").cluster.join(token, "")
    secret = tokens.decode(token).secret
    for path in [p for p in tmp_path.rglob("*") if p.is_file()]:
        assert stat.S_IMODE(path.stat().st_mode) == 0o600, path
        assert secret not in path.read_bytes()
        assert secret.hex().encode() not in path.read_bytes()
    said = caplog.text + repr(first.trust.ring) + repr(first.trust.key)
    assert token[40:80] not in said
    assert secret.hex() not in said
    assert "PRIVATE" not in said


def test_an_unknown_mode_and_a_foreign_text_are_refused(tmp_path):
    host = make_host(tmp_path / "1", "n1")

    async def tries():
        with pytest.raises(BadRequest, match="not a join token"):
            await host.cluster.join("K10abc::server:xyz", "")

    trio.run(tries)


def test_identity_of_format_one_is_kept_and_gets_a_key(tmp_path: Path):
    """A state directory of the release before: random node key, no key pair."""
    old = '{"format": 1, "cluster_id": "7d3e3d0c-3b63-4a60-a4f0-0e3c2a8fdc7e", ' \
          '"node_key": "00112233445566778899aabbccddeeff", "node_name": "n1"}'  # fmt: skip
    (tmp_path / "identity.json").write_text(old)
    host = make_host(tmp_path, "n1")
    assert host.who.node_key == "00112233445566778899aabbccddeeff"
    assert host.trust.key.public == make_host(tmp_path, "n1").trust.key.public
    assert identity.ensure(tmp_path, "n1") == host.who


async def test_deleting_twice_is_no_member(tmp_path):
    first, second = make_host(tmp_path / "1", "n1"), make_host(tmp_path / "2", "n2")
    async with running(first):
        await joined(first, second)
        await first.store.commit([Delete(key_of("n2"))])
        assert first.peers.directory.pin("n2") is None
        assert first.peers.directory.is_deleted("n2")
        assert not first.peers.directory.is_deleted("n3")
