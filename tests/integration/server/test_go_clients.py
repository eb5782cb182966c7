"""Programs that are written with client-go: our own, compared with Kubernetes' answers, and k9s."""

import json
import os
import re
import shutil
import termios
from functools import partial

import pytest
import trio

from edgek.api.meta import ObjectKey
from tests.installed.harness import rig
from tests.reference import exchanges, go_client
from tests.reference.recorded_api import allocating, explanation
from tests.support.clients import K9S, needs
from tests.support.server.serverkit import BusyboxPodIO, serving

# edgek answers in JSON. Kubernetes' JSON has these fields too, but its protobuf does not.
ONLY_JSON = re.compile(r"volumeClaimTemplates.0.(apiVersion|kind): None ->")


async def kubeconfig(world, folder):
    cluster = {"server": f"http://127.0.0.1:{await world.tcp_proxy()}"}
    (folder / "config").write_text(json.dumps({
        "apiVersion": "v1", "kind": "Config", "current-context": "c",
        "clusters": [{"name": "c", "cluster": cluster}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "namespace": "default"}}],
    }))  # fmt: skip
    return folder / "config"


@pytest.mark.timeout(1500)  # It may have to compile client-go.
@pytest.mark.skipif(bool(rig.lacking()), reason=f"Debian 13's client-go: {rig.lacking()}")
@pytest.mark.long
async def test_typed_clients_get_the_answers_that_kubernetes_gave(tmp_path):
    recorded = exchanges.load(go_client.RECORDING)
    cases = [case for case in exchanges.OBJECTS if f"{case} | create" in recorded]
    kinds = {exchanges.kind_of(case).name for case in cases}
    assert kinds == {case.partition("-")[0] for case in exchanges.OBJECTS}, "scripts/reference --go"
    assert {recorded[f"{case} | replace"]["sent"] for case in cases} == {
        "application/vnd.kubernetes.protobuf"
    }
    async with allocating(pod_io=BusyboxPodIO({"c": [b"one\n", b"two\n"]})) as world:
        config = await kubeconfig(world, tmp_path)
        played = await trio.to_thread.run_sync(go_client.play, config, cases)
    assert list(played) == list(recorded)
    found = [
        f"{step} | {path}: {theirs.get(path)!r} -> {ours.get(path)!r}"
        for (step, theirs), ours in zip(recorded.items(), played.values(), strict=True)
        for path in ({**theirs, **ours} if theirs["head"] == ours["head"] else ["head"])
        if theirs.get(path) != ours.get(path)
    ]
    assert [line for line in found if not (explanation(line) or ONLY_JSON.search(line))] == []


async def in_k9s(world, home, view, dialog, keys, done):
    """Presses s on the only row of the view, and then the keys in the dialog that opens."""
    (home / "config.yaml").write_text("k9s: {skipLatestRevCheck: true}")  # It would ask GitHub.
    config = await kubeconfig(world, home)
    env = {"HOME": home, "K9S_CONFIG_DIR": home, "KUBECONFIG": config, "TERM": "xterm"}
    argv = [K9S, "--splashless", "--headless", f"--logFile={home}/log", "--command", view]
    ours, theirs = os.openpty()
    termios.tcsetwinsize(theirs, (40, 160))
    terminal, screen = trio.lowlevel.FdStream(ours), bytearray()

    async def read():
        async for data in terminal:
            screen.extend(data)

    async def until(condition, key=b""):
        while not condition():
            await terminal.send_all(key)
            await trio.sleep(0.5)

    try:
        with trio.fail_after(200):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(read)
                run = partial(trio.run_process, env=env, stdin=theirs, stdout=theirs, stderr=theirs)
                nursery.start_soon(run, [shutil.which("setsid"), "--ctty", *argv])
                await until(lambda: exchanges.NAME.encode() in screen)
                await until(lambda: dialog in screen, b"s")
                await terminal.send_all(keys)
                await until(done)
                nursery.cancel_scope.cancel()
    finally:
        print(re.sub(rb"\x1b[\[(][\d;?]*\w| {2,}", b"", screen).decode(errors="replace"))
        terminal.close()
        os.close(theirs)


@needs("k9s")
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("kind", "dialog", "keys", "field", "value"),
    [
        ("Deployment", b"<Scale>", b"\x7f3\t\r", "replicas", 3),
        ("CronJob", b"<Suspend>", b"\t\r", "suspend", True),
    ],
    ids=["scales", "suspends"],
)
async def test_k9s(kind, dialog, keys, field, value, tmp_path):
    async with serving() as world:
        client, key = await world.client(), ObjectKey(kind, "default", exchanges.NAME)
        await client.ask("POST", exchanges.collection(kind), exchanges.sample(kind))

        def done():
            return world.store.get(key)["spec"].get(field) == value

        assert not done()
        await in_k9s(world, tmp_path, kind.lower(), dialog, keys, done)
