"""The TLS port: when it is open, whom it lets in, and its limits."""

import socket
import time
from ssl import PEM_cert_to_DER_cert
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from edgek.client import kubeconfig
from edgek.cluster.security import api_certificates, authority, certificates
from edgek.errors import PeerRefused, TooManyRequests
from edgek.server import authentication, known_users, task, tls_listener
from edgek.server.http.messages import Peer
from tests.support.cluster.peerkit import until
from tests.support.server.accesskit import CREDENTIALS, serving_tls
from tests.support.server.serverkit import Client

PODS = "/api/v1/namespaces/default/pods"
USERS = "/apis/edgek.dev/v1/users"
RBAC = "/apis/rbac.authorization.k8s.io/v1"


@pytest.fixture
async def site(tmp_path):
    async with serving_tls(tmp_path, connections_max=8) as made:
        yield made


async def status(site, pair=None, path=PODS, **options):
    return (await (await site.client(pair)).ask("GET", path, **options)).status


async def is_closed(stream):
    try:
        return await stream.receive_some() == b""
    except trio.BrokenResourceError:
        return True


async def test_the_port_is_open_only_while_somebody_needs_it(site):
    await trio.testing.wait_all_tasks_blocked()
    assert site.port.number == 0
    for _ in range(2):
        client = await site.client(await site.user("ann"))
        number = site.port.number
        assert (await client.ask("DELETE", f"{CREDENTIALS}/ann")).status == 200
        await until(lambda: site.port.number == 0)
        assert await is_closed(client.stream)
        with pytest.raises(OSError, match="connect"):
            await trio.open_tcp_stream("127.0.0.1", number)
    accounts = "/api/v1/namespaces/default/serviceaccounts"
    await site.admin("POST", accounts, {"metadata": {"name": "robot"}})
    await until(lambda: site.port.number)


async def test_a_busy_port_is_reported_and_opened_when_it_is_free(tmp_path, monkeypatch):
    monkeypatch.setattr(task, "BIND_RETRY_S", 0.01)
    with socket.create_server(("127.0.0.1", 0)) as other:
        number = other.getsockname()[1]
        async with serving_tls(tmp_path, api_port=number) as site:
            answer, key = await site.try_user("ann")
            assert f"TCP port {number}: Address already in use" in answer.headers["warning"]
            assert not site.health.api_port.ok
            other.close()
            await until(lambda: site.health.api_port.ok)
            assert await status(site, (answer.json()["certificate"].encode(), key)) == 200


async def test_only_health_and_version_are_anonymous(site):
    await site.user("ann")
    client = await site.client()
    for path in authentication.PUBLIC_PATHS:
        assert (await client.ask("GET", path)).status == 200
    for path in (PODS, "/api", "/metrics", "/openapi/v3", "/version/../api", CREDENTIALS, "/none"):
        refusal = (await client.ask("GET", path)).json()
        assert (refusal["code"], refusal["reason"]) == (401, "Unauthorized"), path
    assert await status(site, headers={"authorization": "Bearer nonsense"}) == 401


async def test_a_stranger_is_refused_before_its_body_is_read(site):
    await site.user("ann")
    client = await site.client()
    await client.stream.send_all(b"POST /api HTTP/1.1\r\nhost: x\r\ncontent-length: 99\r\n\r\n")
    assert (await client.stream.receive_some()).startswith(b"HTTP/1.1 401")


async def test_a_signature_of_the_ca_is_not_enough(site):
    assert await status(site, await site.user("ann")) == 200
    trust, (key, public) = site.port.trust, api_certificates.make_key()
    for name in ("ann", "nobody", "system:admin"):
        signed = api_certificates.for_user(trust.authority, name, public)
        assert await status(site, (signed, key)) == 401
    trust.issue_certificate(time.time())
    await site.user("n1")
    assert await status(site, (trust.certificate_path.read_bytes(), trust.key.file)) == 401
    foreign = api_certificates.for_user(authority.make("other"), "ann", public)
    with pytest.raises(trio.BrokenResourceError):
        await status(site, (foreign, key))


def test_no_certificate_of_this_port_passes_for_a_members():

    ca, (_, public) = authority.make("c"), api_certificates.make_key()
    server = api_certificates.for_server(ca, public, ["n1"], [])
    for pem in (api_certificates.for_user(ca, "n1", public), server):
        with pytest.raises(PeerRefused):
            certificates.read(PEM_cert_to_DER_cert(pem.decode()))
    assert api_certificates.read_user(PEM_cert_to_DER_cert(server.decode())) is None


async def test_an_open_connection_ends_with_its_user_and_a_namesake_does_not_revive_it(site):
    await site.user("root")
    client = await site.client(await site.user("ann"))
    await site.admin("PATCH", f"{USERS}/ann", {"spec": {"expires": "2001-01-01T00:00:00Z"}})
    assert "expired at 2001" in (await client.ask("GET", PODS)).json()["message"]
    await site.admin("PATCH", f"{USERS}/ann", {"spec": {"expires": None}})
    assert (await client.ask("GET", PODS)).status == 200
    await site.admin("DELETE", f"{CREDENTIALS}/ann")
    assert (await client.ask("GET", PODS)).status == 401
    await site.user("ann")
    assert (await client.ask("GET", PODS)).status == 401


async def test_a_user_that_a_finalizer_keeps_is_revoked(site):
    pair = await site.user("ann")
    await site.admin("PATCH", f"{USERS}/ann", {"metadata": {"finalizers": ["example.com/keep"]}})
    await site.admin("DELETE", f"{CREDENTIALS}/ann")
    assert await status(site, pair) == 401


@pytest.mark.parametrize(("newest_write_s", "expired"), [(1_800_000_000, True), (0, False)])
def test_a_node_that_booted_in_1970_goes_by_its_newest_write(newest_write_s, expired):
    store = SimpleNamespace(statistics=lambda: SimpleNamespace(clock_behind_s=newest_write_s))
    user = {
        "metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"},
        "spec": {"expires": "2026-02-01T00:00:00Z"},
    }
    context = SimpleNamespace(now=lambda: 60.0, store=store)
    assert known_users.is_expired(context, user) is expired


async def test_the_certificate_has_every_name_and_follows_the_address(site):
    await site.user("ann")
    service = "kubernetes.default.svc"
    for name in (kubeconfig.SERVER_NAME, "n1", service, f"{service}.cluster.local", "10.43.0.10"):
        await site.client(name=name)
    with pytest.raises(trio.BrokenResourceError):
        await site.client(name="192.0.2.9")
    site.addresses[:] = ["192.0.2.9"]
    await site.client(name="192.0.2.9")


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"name": "system:admin"}, "create user 'system:admin'"),
        ({"name": "a" * 64}, "at most 63"),
        ({"groups": ["system:masters"]}, "reserved"),
        ({"groups": "ops"}, "spec.groups"),
        ({"role": "cluster-admin"}, "one of admin, edit, view"),
        ({"namespace": "No Name"}, "No Name"),
        ({"namespace": "lab", "role": "boss"}, "one of admin, edit, view"),
        ({"publicKey": "x"}, "P-256"),
        ({"ttlSeconds": -1}, "lifetime"),
        ({"ttlSeconds": 10**15}, "lifetime"),
    ],
)
async def test_bad_input_creates_nothing(site, fields, message):
    answer, _ = await site.try_user(**{"name": "ann", **fields})
    assert 400 <= answer.status < 500
    assert message in answer.json()["message"]
    for kind in ("User", "RoleBinding", "ClusterRoleBinding"):
        assert not site.world.store.list(kind).docs
    assert (await site.admin("GET", "/api/v1/namespaces/lab")).status == 404


async def test_a_missing_namespace_is_created_with_its_first_user(site):
    for name, is_new in (("ann", True), ("bob", False)):
        answer, _ = await site.try_user(name, role="edit", namespace="lab")
        assert (answer.status, answer.json()["createdNamespace"]) == (201, is_new)
    pair = await site.user("cy", role="edit", namespace="other")
    assert (await site.admin("GET", "/api/v1/namespaces/other")).status == 200
    assert await status(site, pair, "/api/v1/namespaces/other/pods") == 200
    assert await status(site, pair, "/api/v1/namespaces/lab/pods") == 403


async def test_a_later_user_of_the_same_name_inherits_nothing(site):
    async def roles():
        (row,) = (await site.admin("GET", CREDENTIALS)).json()["users"]
        return [(r["role"], r["namespace"]) for r in row["roles"]]

    await site.user("ann")
    assert await roles() == [("cluster-admin", "")]
    assert (await site.try_user("ann"))[0].json()["reason"] == "AlreadyExists"
    for fields in ({"role": "view"}, {"namespace": "default"}):
        await site.admin("DELETE", f"{USERS}/ann")  # This leaves its binding behind.
        await site.user("ann", **fields)
        assert await roles() == [(fields.get("role", "admin"), fields.get("namespace", ""))]
    team = {
        "metadata": {"name": "team"},
        "subjects": [{"kind": "User", "name": name} for name in ("ann", "bob")],
        "roleRef": {"kind": "ClusterRole", "name": "edit"},
    }
    await site.admin("POST", f"{RBAC}/clusterrolebindings", team)
    assert (await site.admin("DELETE", f"{CREDENTIALS}/ann")).status == 200
    assert not site.world.store.list("RoleBinding").docs
    (left,) = site.world.store.list("ClusterRoleBinding").docs
    assert [subject["name"] for subject in left["subjects"]] == ["bob"]
    assert "team" in (await site.try_user("bob"))[0].json()["message"]
    await site.user("bob", role="view", keepBindings=True)
    assert sorted(await roles()) == [("edit", ""), ("view", "")]


async def test_remote_clients_cannot_take_the_sockets_connections(site):
    pair = await site.user("ann")
    for _ in range(site.world.config.connections_max):
        assert (await (await site.client(pair)).begin("GET", f"{PODS}?watch=true")).status == 200
    assert (await (await site.client(pair)).stream.receive_some()).startswith(b"HTTP/1.1 503")
    assert (await site.admin("DELETE", f"{CREDENTIALS}/ann")).status == 200


async def test_streams_from_other_members_leave_room_for_the_socket(site):
    for _ in range(site.world.config.connections_max):
        ours, theirs = trio.testing.memory_stream_pair()
        site.world.nursery.start_soon(site.world.server.attend, theirs, Peer(node="n2"))
        assert (await Client(ours).begin("GET", f"{PODS}?watch=true")).status == 200
    assert (await site.admin("GET", PODS)).status == 200


async def test_silent_clients_make_room_and_time_out(site, monkeypatch):
    monkeypatch.setattr(tls_listener, "HANDSHAKES_MAX", 3)
    monkeypatch.setattr(tls_listener, "PER_ADDRESS_MAX", 3)
    monkeypatch.setattr(tls_listener, "HANDSHAKE_TIMEOUT_S", 1e6)
    pair = await site.user("ann")
    silent = [await site.plain("127.0.0.2") for _ in range(4)]
    assert await is_closed(silent[3])
    assert await status(site, pair) == 200
    assert await is_closed(silent[0])
    monkeypatch.setattr(tls_listener, "HANDSHAKE_TIMEOUT_S", 0.01)
    assert await is_closed(await site.plain())


async def test_remote_clients_get_a_share_of_the_connections_to_a_member(autojump_clock):
    async def remote(node):
        return trio.testing.memory_stream_pair()[0]

    connect = tls_listener._limited(remote)
    streams = [await connect("n2") for _ in range(tls_listener.FORWARDED_PER_NODE_MAX)]
    with pytest.raises(TooManyRequests):
        await connect("n2")
    await connect("n3")
    await streams[0].aclose()
    await connect("n2")
