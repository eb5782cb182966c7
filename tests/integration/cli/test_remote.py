"""The command with a kubeconfig, against a real TLS port, and who may use `edgek proxy`."""

import json
import os
import pwd
import re
import socket
import subprocess
import sys
from functools import partial

import pytest
import trio
import yaml

from edgek.api.codec import structure_lenient
from edgek.api.meta import ObjectKey
from edgek.api.stored.decisions import ACCEPTED, EXTENDED
from edgek.api.stored.update_record import PREFIX, Update
from edgek.client import destination, kubeconfig
from edgek.client.failure import Failure
from edgek.cluster.security import api_certificates, authority
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.host.facts import local_users
from edgek.procedures.hosts import local_files
from tests.integration.cli.helpers import create, forwarded
from tests.support.clients import needs_busybox
from tests.support.objects.storagekit import claim_yaml
from tests.support.server.accesskit import serving_tls
from tests.support.server.command import COMMAND, Edgek
from tests.support.server.serverkit import BusyboxPodIO

CONFIG = """
current-context: a
contexts:
- {name: a, context: {cluster: ours, user: u, namespace: shop}}
- {name: b, context: {cluster: theirs, user: u}}
clusters:
- {name: ours, cluster: {server: "https://[::1]:6443", tls-server-name: api.edgek.internal}}
- {name: theirs, cluster: {server: "https://k8s.test"}}
users:
- {name: u, user: {token: abc}}
"""


@pytest.fixture
async def edgek(tmp_path):
    async with serving_tls(tmp_path / "state", pod_io=BusyboxPodIO()) as site:
        await site.world.put_pod("pod", status={"phase": "Running"})
        yield Edgek(site.world, tmp_path)


async def test_users_are_created_used_listed_and_revoked(edgek):
    await edgek("create", "namespace", "shop")
    ann = await create(edgek, "ann", "--role=admin", "--ttl=0")
    bob = await create(edgek, "bob", "--role=edit", "-n", "shop", "--group=ops")
    assert ann.stat().st_mode & 0o777 == 0o600
    listed = await edgek("--kubeconfig", ann, "user", "list")
    assert re.search(r"ann +cluster-admin +- +never\nbob +edit in shop +ops +2", listed)
    assert re.search(r"Groups: +ops\nExpires: +2", await edgek("describe", "user", "bob"))
    assert json.loads(await edgek("--kubeconfig", ann, "status", "-o", "json"))["api"][
        "connections"
    ]
    await edgek("create", "configmap", "mine", f"--kubeconfig={bob}", "--context=bob@n1")
    assert edgek.world.store.list("ConfigMap").docs[0]["metadata"]["namespace"] == "shop"
    assert "only on a node" in await edgek("--kubeconfig", ann, "join", "x", code=1)
    await edgek("user", "revoke", "bob")
    assert "is revoked" in await edgek("--kubeconfig", bob, "get", "pods", code=1)
    await edgek("user", "revoke", "ann")
    assert "connection refused" in await edgek("--kubeconfig", ann, "get", "pods", code=1)


async def test_an_editor_runs_a_compose_project_from_another_machine(edgek):
    meta = {"name": "shop", "labels": {"team": "a"}}
    namespace = json.dumps({"apiVersion": "v1", "kind": "Namespace", "metadata": meta})
    await edgek("apply", "-f", "-", stdin=namespace.encode())
    bob = f"--kubeconfig={await create(edgek, 'bob', '--role=edit', '-n', 'shop')}"
    (edgek.home / "page").write_text("hello")
    (file := edgek.home / "compose.yaml").write_text(
        "name: shop\nservices: {web: {image: web, volumes: [./page:/page:ro]}}"
    )
    assert "configmap/files-page created" in await edgek(bob, "apply", "-f", file, "--prune")
    assert "deployment.apps/web deleted" in await edgek(bob, "delete", "-f", file)
    await edgek("apply", "-f", file)
    assert "namespace/shop" in await edgek("get", "namespaces", "-l", "team=a", "-o", "name")


async def test_the_status_sends_only_an_administrator_to_protect(edgek):
    await edgek("apply", "-f", "-", stdin=claim_yaml().encode())
    bob = f"--kubeconfig={await create(edgek, 'bob', '--role=edit', '-n', 'default')}"
    assert "backups; see `edgek protect`" in await edgek("status")
    assert "backups; ask an administrator" in await edgek(bob, "status")


async def test_an_editor_stops_all_of_a_project_or_nothing(edgek):
    file = edgek.home / "compose.yaml"
    file.write_text(
        "name: shop\nservices:\n"
        "  web: {image: web, depends_on: [db]}\n"
        "  db: {image: db, privileged: true}\n"
    )
    await edgek("apply", "-f", file)
    bob = f"--kubeconfig={await create(edgek, 'bob', '--role=edit', '-n', 'shop')}"
    assert '"db" is forbidden' in await edgek(bob, "stop", "-n", "shop", "--all", code=1)
    said = await edgek(bob, "compose", "-p", "shop", "stop", code=1)
    assert "your role does not allow `compose stop`" in said
    assert "deployment" not in said
    assert [doc["spec"]["replicas"] for doc in edgek.world.store.list("Deployment").docs] == [1, 1]


async def test_an_editor_decides_only_about_a_service_that_the_role_may_change(edgek):
    file, store = edgek.home / "compose.yaml", edgek.world.store
    file.write_text("name: shop\nservices: {web: {image: web}, db: {image: db, privileged: true}}")
    await edgek("apply", "-f", file)
    bob = f"--kubeconfig={await create(edgek, 'bob', '--role=edit', '-n', 'shop')}"
    assert "write -n shop web," in await edgek(bob, "update", "web", code=1)
    for name, code in (("web", 0), ("db", 1)):
        key = ObjectKey("Deployment", "shop", name)
        service = structure_lenient(store.get(key))
        record = Update(number=7, state="Probation", since=0, good=service.template())
        await store.commit(edit(service, with_annotations(service, {f"{PREFIX}n1": record.text()})))
        for flag, mark in (("--extend", EXTENDED), ("--accept", ACCEPTED)):
            said = await edgek(bob, "update", "-n", "shop", name, flag, code=code)
            assert f"the update of service {name}" in said
            assert ("your role does not allow" in said) == bool(code)
            assert (mark in store.get(key)["metadata"]["annotations"]) == (not code)


@needs_busybox
async def test_sessions_work_over_tls(edgek):
    ann = f"--kubeconfig={await create(edgek, 'ann', '--role=admin')}"
    text = os.urandom(2 << 20).hex()
    assert await edgek(ann, "exec", "-i", "pod", "--", "cat", stdin=text.encode()) == text
    await edgek(ann, "exec", "pod", "sh", "-c", "exit 3", "--context", "x", code=3)
    async with trio.open_nursery() as nursery:
        process, port = await forwarded(edgek, nursery, ann, "pod", ":7")
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            await stream.send_all(b"hello" * 50_000)
            await stream.send_eof()
            assert b"".join([data async for data in stream]) == b"hello" * 50_000
        process.terminate()


async def test_tls_failures_are_explained(edgek):
    file = await create(edgek, "ann", "--role=admin")
    document, other = yaml.safe_load(file.read_text()), authority.make("other")
    key, public = api_certificates.make_key()
    foreign = api_certificates.for_user(other, "ann", public)
    for name, data in (("key", key), ("crt", foreign), ("ca", other.certificate)):
        (edgek.home / name).write_bytes(data)

    async def failure():
        file.write_text(yaml.safe_dump(document))
        return await edgek("--kubeconfig", file, "get", "pods", code=1)

    document["users"][0]["user"] = {"client-certificate": "crt", "client-key": "ca"}
    assert "is damaged" in await failure()
    document["users"][0]["user"]["client-key"] = "key"
    assert "refused the client certificate" in await failure()
    cluster = document["clusters"][0]["cluster"]
    cluster |= {"certificate-authority-data": "", "certificate-authority": "ca"}
    assert "certificate is not trusted" in await failure()


@pytest.mark.parametrize(
    ("on_node", "current", "variables", "host"),
    [
        (True, "a", {}, None),
        (False, "a", {}, "::1"),
        (False, "b", {}, None),
        (False, "missing", {}, None),
        (True, "a", {"EDGEK_CONTEXT": "b"}, "k8s.test"),
        (False, "a", {"EDGEK_CONTEXT": "b", "EDGEK_SOCKET": "/s"}, None),
    ],
)
def test_a_kubeconfig_counts_only_if_meant(
    tmp_path, monkeypatch, on_node, current, variables, host
):
    (tmp_path / "first").write_text(f"current-context: {current}")
    (tmp_path / "second").write_text(CONFIG)
    paths = ":".join(str(tmp_path / name) for name in ("none", "first", "second"))
    monkeypatch.setattr(os, "environ", {"KUBECONFIG": paths, **variables})
    monkeypatch.setattr(destination, "SIGNS_OF_AN_AGENT", (tmp_path,) * on_node)
    monkeypatch.setattr(destination, "SOCKET_DEFAULT", tmp_path / "first")
    found = destination.remote()
    assert (found and found.host) == host
    assert destination.namespace() == ("shop" if host == "::1" else "default")


@pytest.mark.parametrize(
    ("socket", "current", "host"),
    [("closed", "a", "::1"), ("closed", "b", None), ("open", "a", None), ("missing", "a", None)],
)
def test_on_a_host_kubeconfig_counts_if_the_socket_is_forbidden(
    tmp_path, monkeypatch, socket, current, host
):
    config = tmp_path / "config"
    config.write_text(CONFIG.replace("current-context: a", f"current-context: {current}"))
    for name in ("open", "closed"):
        (tmp_path / name).touch()
    monkeypatch.setattr(os, "access", lambda path, _: path == tmp_path / "open")  # also as root
    monkeypatch.setattr(os, "environ", {"KUBECONFIG": str(config)})
    monkeypatch.setattr(destination, "SIGNS_OF_AN_AGENT", (tmp_path,))
    monkeypatch.setattr(destination, "SOCKET_DEFAULT", tmp_path / socket)
    found = destination.remote()
    assert (found and found.host) == host


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("current-context: a", "", "no current context"),
        ("current-context: a", "current-context: c", 'no context "c"\\s+it has a, b'),
        ("token: abc", "exec: {command: x}", "does not support the field exec"),
        ("token: abc", "client-key-data: '?'", "not base64"),
        ("token: abc", 'token: "a\\r\\nb"', "no token can have"),
        ("token: abc", "token: [", r"config:\d+: this is not valid YAML"),
        ("https://[::1]:6443", "https://x:port", "expected a server"),
        (CONFIG, "hello", "not a kubeconfig"),
    ],
)
def test_a_bad_kubeconfig_is_explained(tmp_path, old, new, message):
    (tmp_path / "config").write_text(CONFIG.replace(old, new))
    with pytest.raises(Failure, match=message):
        kubeconfig.load(str(tmp_path / "config"), "")


def test_files_are_written_without_what_only_linux_has(tmp_path, monkeypatch):
    monkeypatch.delattr(os, "O_PATH")
    local_files.make_folders(tmp_path / "new/folder")
    (tmp_path / "link").symlink_to("new/folder/backup.age")
    with local_files.draft(tmp_path / "link") as file:
        file.write(b"backup")
    assert (tmp_path / "new/folder/backup.age").read_bytes() == b"backup"


def test_the_verbs_load_without_what_only_a_node_has():
    program = """
import importlib, os, select, socket, sys
import trio
for module, names in ((os, "memfd_create pidfd_open setns O_PATH O_TMPFILE eventfd getxattr"),
                      (socket, "AF_NETLINK SO_PEERCRED SOCK_CLOEXEC"), (select, "epoll")):
    for name in names.split():
        vars(module).pop(name, None)
sys.modules.update(dict.fromkeys(["podman", "pyroute2", "lmdb"]))
import edgek.client.tls, edgek.client.websocket, edgek.server.http.websocket
from edgek.cli.verbs import VERBS
for verb in VERBS.keys() - {"agent", "install", "uninstall", "doctor", "host"}:
    importlib.import_module("edgek.cli." + VERBS[verb][0].partition(":")[0])
"""
    subprocess.run([sys.executable, "-c", program], check=True)


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to connect as another user")
async def test_the_proxy_serves_only_those_who_may_use_the_socket(edgek):
    nobody = pwd.getpwnam("nobody")

    async def ask(*options):
        async with trio.open_nursery() as nursery:
            process = await nursery.start(edgek.run, "proxy", "--port=0", *options)
            url = re.search(r"http://\S+", (await process.stdout.receive_some()).decode())[0]
            curl = ["curl", "-s", "--noproxy", "*", f"{url}/api/v1/secrets"]
            done = await trio.run_process(curl, user=nobody.pw_uid, capture_stdout=True)
            process.terminate()
        return done.stdout.decode()

    assert f"does not serve uid {nobody.pw_uid}" in await ask()
    assert "SecretList" in await ask("--all-users")
    os.chown(edgek.world.config.socket, 0, nobody.pw_gid)
    assert "SecretList" in await ask()
    os.chown(edgek.world.config.socket, nobody.pw_uid, nobody.pw_gid)
    assert not local_users.may_use(nobody.pw_uid, edgek.world.config.socket)


@pytest.mark.parametrize("host", ["127.0.0.1", "::ffff:127.0.0.1"])
def test_a_client_that_has_closed_its_socket_has_no_user(host):
    if ":" in host and not os.path.exists("/proc/net/tcp6"):
        pytest.skip("needs IPv6")
    with socket.create_server(("127.0.0.1", 0)) as server:
        client = socket.create_connection((host, server.getsockname()[1]))
        accepted, address = server.accept()
        with accepted:
            assert local_users.uid_of(address, server.getsockname()) == os.geteuid()
            client.close()
            assert local_users.uid_of(address, server.getsockname()) is None


async def test_a_watch_that_a_revocation_ends_does_not_blame_a_restart(edgek):
    await create(edgek, "ann", "--role=admin")  # It keeps the port open.
    bob = await create(edgek, "bob", "--role=view")
    command = [*COMMAND, f"--kubeconfig={bob}", "get", "pods", "-w"]
    run = partial(
        trio.run_process, command, check=False, stdout=subprocess.PIPE, stderr=subprocess.PIPE
    )
    async with trio.open_nursery() as nursery:
        process = await nursery.start(run)
        assert await process.stdout.receive_some()
        await edgek("user", "revoke", "bob")
        said = b"".join([chunk async for chunk in process.stderr])
    assert b"your credential or role may have ended" in said
