"""A node's pods on real Podman, in a process of its own that a test may kill.

Runs as the agent runs (the edgek user, the launcher's environment): LMDB store, cache, worker with
its own `podman system service`. Reads commands as JSON lines from stdin, writes one JSON line per
answer, status change and health change to stdout:

    {"do": "create", "doc": {...}}            -> {"done": "create", "uid": ...}
    {"do": "delete", "name": ..., "grace": n} -> {"done": "delete"}
    {"do": "edit", "name": ..., "spec": {...}} -> {"done": "edit"}       fields of a pod's spec
    {"do": "put", "doc": {...}}               -> {"done": "put"}         any object
    {"do": "claim", "name": ...}              -> {"done": "claim", "path": ...}  a bound claim
    {"do": "report"}                          -> {"done": "report", ...} see Pods.report
    {"do": "usage"}                           -> {"done": "usage", "node": ..., "pods": ...}
    {"do": "events"}                          -> {"done": "events", "events": ["reason message"]}
    {"pod": name, "status": {...} or null, "at": monotonic}   whenever it changed
    {"health": true or false, "message": ...}                 whenever it changed

    usage: podman_child.py STATE_DIR PODMAN_SOCKET [config=value ...]

With `light=false` and a new store, every pod has an infra container.
"""

from __future__ import annotations

import json
import logging
import os
import sys
import time
from pathlib import Path
from typing import Any

import trio
from attrs import asdict

from edgek.api.kinds import persistentvolume as pv
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import (
    Allocate,
    Apply,
    Bind,
    Create,
    Delete,
    RaiseLevel,
    Replace,
    Store,
)
from edgek.cluster.store.disk.lmdb import open_store
from edgek.config import Config
from edgek.errors import NotFound
from edgek.host.facts import pressure
from edgek.host.facts.devices import Devices
from edgek.host.facts.grants import Grants
from edgek.host.facts.health import RUNTIME, HealthRegistry
from edgek.host.runtime.exec.nsexec import Zygote, open_zygote
from edgek.pods import manager as worker
from edgek.pods.hooks import HookRunner
from edgek.pods.interface import Pods
from edgek.pods.probes.runner import Prober
from edgek.pods.reporting.usage import Gauge

NODE = "attic"


def say(**words: Any) -> None:
    sys.stdout.write(json.dumps(words) + "\n")
    sys.stdout.flush()


async def main(state: Path, socket: Path, settings: dict[str, Any]) -> None:
    is_light = settings.pop("light", True)
    settings = {"memory_available_min_bytes": 0, **settings}  # the machine's troubles are not ours
    if "grants_file" in settings:
        settings["grants_file"] = Path(settings["grants_file"])
    config = Config(
        node_name=NODE, state_dir=state, run_dir=state / "run", network=False,
        podman_socket=socket, **settings,
    )  # fmt: skip
    board, cache = HealthRegistry(), Cache()
    async with (
        open_store(config, cluster_id="test", node_key="test") as store,
        open_zygote() as zygote,
        trio.open_nursery() as nursery,
    ):
        await seed(store)
        if is_light:
            await store.commit([RaiseLevel(8)])
        await nursery.start(cache.run, store)
        nursery.start_soon(tell_pods, cache)
        board.listen(lambda: tell_health(board))
        pods = await nursery.start(run_worker, config, store, cache, board, zygote)
        say(ready=True)
        await pods.adopted.wait()
        say(adopted=True, uids=sorted(pods.workers))
        await obey(store, pods)
        nursery.cancel_scope.cancel()


def left_to_pods() -> pressure.Left:
    """Return the machine's figures as if only pods used it, and do not wait to evict."""
    pressure.REPORT_S = pressure.EVICT_S = 0.0
    left = pressure.read_left()
    return pressure.Left(left.memory, left.pids)


async def run_worker(
    config: Config,
    store: Store,
    cache: Cache,
    board: HealthRegistry,
    zygote: Zygote,
    *,
    task_status: Any,
) -> None:
    parts = worker.Parts(
        probing=Prober(zygote),
        hooks=HookRunner(zygote),
        devices=Devices(config.devices, Grants(config)),
        cluster="test",
        health_registry=board,
        helper=zygote,
        left=left_to_pods if config.memory_available_min_bytes else None,
    )
    await worker.run(config, store, cache, parts, task_status=task_status)


async def seed(store: Store) -> None:
    key = ObjectKey("Node", "", NODE)
    if store.get(key) is None:
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE}}
        await store.commit([Create(key, node), Allocate(key, {"spec.podCIDR": "10.42.0.0/24"})])


async def tell_pods(cache: Cache) -> None:
    with cache.changes([Pod]) as changes:
        while True:
            for key in await changes.wait():
                pod = cache.snapshot.find(key)
                from edgek.api.codec import unstructure_part

                status = unstructure_part(pod.status) if isinstance(pod, Pod) else None
                say(pod=key.name, status=status, at=time.monotonic())


def tell_health(board: HealthRegistry) -> None:
    part = board.parts.get(RUNTIME)
    if part is None:
        return  # another part was the first to speak
    say(health=part.ok, reason=part.reason, message=part.message)


async def obey(store: Store, pods: Pods) -> None:
    stdin = trio.lowlevel.FdStream(os.dup(0))
    buffer = b""
    async for chunk in stdin:
        buffer += chunk
        *lines, buffer = buffer.split(b"\n")
        for line in lines:
            await act(json.loads(line), store, pods)


async def act(command: dict[str, Any], store: Store, pods: Pods) -> None:
    verb = command["do"]
    if verb == "create":
        key = _key(command["doc"])
        written = await store.commit([Create(key, command["doc"]), Bind(key, NODE)])
        say(done=verb, uid=written[-1].doc["metadata"]["uid"])
    elif verb == "put":
        await store.commit([Apply(_key(command["doc"]), command["doc"])])
        say(done=verb)
    elif verb == "claim":
        say(done=verb, path=await bound_claim(store, command["name"]))
    elif verb == "edit":
        key = ObjectKey("Pod", "default", command["name"])
        old = store.get(key)
        assert old is not None
        doc = {**old, "spec": {**old["spec"], **command["spec"]}}
        await store.commit([Replace(key, doc, uid=old["metadata"]["uid"], base=old)])
        say(done=verb)
    elif verb == "delete":
        try:
            key = ObjectKey("Pod", "default", command["name"])
            await store.commit([Delete(key, grace_s=command["grace"])])
        except NotFound:
            pass
        say(done=verb)
    elif verb == "usage":
        measured = await Gauge(pods.processes).measure()
        names = {uid: task.state.key.name for uid, task in pods.workers.items()}
        uses = {
            names[uid]: {name: asdict(use) for name, use in containers.items()}
            for uid, containers in measured.pods.items()
        }
        say(done=verb, node=asdict(measured.node), pods=uses)
    elif verb == "events":
        told = store.list("Event").docs
        say(done=verb, events=[f"{e['reason']} {e['message']}" for e in told])
    elif verb == "report":
        running = {}
        for uid, task in pods.workers.items():
            for c in task.state.observed.containers:
                found = pods.running(uid, c.name)
                if found is not None:
                    running[f"{task.state.key.name}/{c.name}"] = [
                        found.id,
                        found.pid,
                        found.attempt,
                    ]
        names = [task.state.key.name for task in pods.workers.values()]
        say(done=verb, running=running, names=names, **pods.report())


async def bound_claim(store: Store, name: str) -> str:
    """Do the scheduler's part for a new claim. Return the path of its volume."""
    path, size = f"{sys.argv[1]}/volumes/pvc-{name}", {"storage": "1Mi"}
    spec = {"accessModes": ["ReadWriteOnce"]}
    claim = {
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": "default"},
        "spec": spec | {"resources": {"requests": size}},
    }  # fmt: skip
    marks = {pv.NODE: NODE, pv.PROVISIONED_BY: "edgek.dev/local", pv.EPOCH: "1"}
    volume = {
        "apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": f"pvc-{name}", "annotations": marks},
        "spec": spec | {"capacity": size, "hostPath": {"path": path}},
    }  # fmt: skip
    named = Allocate(_key(claim), {"spec.volumeName": f"pvc-{name}"})
    written = await store.commit([Create(_key(claim), claim), named])
    ref = claim["metadata"] | {"uid": written[-1].doc["metadata"]["uid"]}
    await store.commit(
        [Create(_key(volume), volume), Allocate(_key(volume), {"spec.claimRef": ref})]
    )
    return path


def _key(doc: dict[str, Any]) -> ObjectKey:
    meta = doc["metadata"]
    return ObjectKey(doc["kind"], meta.get("namespace", ""), meta["name"])


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO, stream=sys.stderr)
    options = dict(word.split("=", 1) for word in sys.argv[3:])
    given = {name: json.loads(value) for name, value in options.items()}
    trio.run(main, Path(sys.argv[1]), Path(sys.argv[2]), given)
