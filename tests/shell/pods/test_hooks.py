"""postStart and preStop over a fake runtime: when they run, and what their failure costs."""

from __future__ import annotations

import json

import trio

from edgek.cluster.store.api import Replace
from edgek.host.runtime.model import Phase
from tests.support.pods.podman_rig import Rig, key, pod_document, running_rig


def hooked(name: str = "web", **more):
    hooks = {wire: {"exec": {"command": [wire]}} for wire in ("postStart", "preStop")}
    return pod_document(name, container={"lifecycle": hooks, **more})


def runs(rig: Rig, name: str = "main") -> bool:
    every = rig.runtime.containers.values()
    mine = [c for c in every if c.labels.get("io.edgek.container") == name]
    return any(c.phase is Phase.RUNNING for c in mine)


async def test_a_pod_runs_when_its_post_start_hook_has_succeeded(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.hooks.gate = trio.Event()
        rig.create(hooked())
        await rig.until(lambda: bool(rig.hooks.calls))
        assert runs(rig)
        await trio.sleep(5)
        waiting = rig.status("web").container_statuses[0].state.waiting
        assert waiting is not None
        assert (waiting.reason, rig.status("web").phase) == ("ContainerCreating", "Pending")
        rig.hooks.gate.set()
        await rig.until_phase("web", "Running")
        assert [call[1:] for call in rig.hooks.calls] == [("main", "postStart", float("inf"))]


async def test_the_next_container_waits_for_the_hook_of_the_one_before(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.hooks.gate = trio.Event()
        document = hooked()
        plain = pod_document("plain")["spec"]["containers"][0]
        document["spec"]["containers"].append({**plain, "name": "next"})
        rig.create(document)
        await rig.until(lambda: bool(rig.hooks.calls))
        await trio.sleep(5)
        assert not runs(rig, "next")
        rig.hooks.gate.set()
        await rig.until_phase("web", "Running")
        assert runs(rig, "next")


async def test_a_failed_post_start_hook_kills_the_container(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.hooks.answers["postStart"] = "command ended with exit code 7"
        rig.create(hooked())
        await rig.until(lambda: bool(rig.events("FailedPostStartHook")))
        assert "main: command ended with exit code 7" in rig.events("FailedPostStartHook")[0]
        await rig.until(lambda: rig.runtime.find("main").labels["io.edgek.attempt"] == "1")
        del rig.hooks.answers["postStart"]
        await rig.until_phase("web", "Running")


async def test_the_grace_period_counts_the_pre_stop_hook(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(hooked(command=["/bin/ignore-term"]))
        await rig.until_phase("web", "Running")
        rig.hooks.gate = trio.Event()
        before = trio.current_time()
        rig.delete("web", grace_s=10)
        await rig.until(lambda: len(rig.hooks.calls) == 2)
        assert rig.hooks.calls[1][1:] == ("main", "preStop", 10.0)
        await trio.sleep(4)
        assert rig.runtime.signals == []
        rig.hooks.gate.set()
        await rig.until(lambda: rig.pod("web") is None)
        (term_at, _, term), (kill_at, _, kill) = rig.runtime.signals
        assert (term, kill) == (15, 9)
        assert 4 <= term_at - before < 5
        assert 9.99 <= kill_at - before < 11


async def test_a_pre_stop_hook_that_fails_or_hangs_is_told_and_holds_nothing_up(
    tmp_path, autojump_clock
):
    async with running_rig(tmp_path) as rig:
        rig.hooks.answers["preStop"] = "command ended with exit code 1"
        rig.create(hooked())
        await rig.until_phase("web", "Running")
        rig.hooks.gate = trio.Event()
        before = trio.current_time()
        rig.delete("web", grace_s=10)
        await rig.until(lambda: rig.pod("web") is None)
        ((told_at, _, number),) = rig.runtime.signals
        assert (number, 9.99 <= told_at - before < 12) == (15, True)
        await rig.until(lambda: bool(rig.events("FailedPreStopHook")))


async def test_a_new_agent_runs_only_the_hooks_that_were_not_done(tmp_path, autojump_clock):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(hooked("done"))
        await rig.until_phase("done", "Running")
        rig.hooks.gate = trio.Event()
        rig.create(hooked("cut"))
        await rig.until(lambda: len(rig.hooks.calls) == 2)
        rig.stop()
        rig.hooks.gate.set()
        await rig.start(nursery)
        await rig.until_phase("cut", "Running")
        assert [word for _, _, word, _ in rig.hooks.calls] == ["postStart"] * 3
        assert len(rig.runtime.containers) == 4, "and nothing was restarted"
        nursery.cancel_scope.cancel()


async def test_a_stop_signal_of_the_manifest(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web", container={"lifecycle": {"stopSignal": "SIGINT"}}))
        await rig.until_phase("web", "Running")
        assert rig.runtime.find("main").labels["io.edgek.stop-signal"] == "2"
        rig.delete("web")
        await rig.until(lambda: rig.pod("web") is None)
        assert rig.runtime.signals[0][2] == 2


async def test_a_job_with_a_sidecar_completes(tmp_path, autojump_clock):
    """The sidecar is ended, in its own time, and only then is the pod over."""
    async with running_rig(tmp_path) as rig:
        plain = pod_document("plain")["spec"]["containers"][0]
        proxy = {**plain, "name": "proxy", "restartPolicy": "Always"}
        proxy["command"] = ["/bin/ignore-term"]
        rig.create(pod_document("job", initContainers=[proxy], restartPolicy="OnFailure"))
        await rig.until_phase("job", "Running")
        rig.runtime.finish(rig.runtime.find("proxy").id, 0)
        await rig.until(lambda: rig.status("job").init_container_statuses[0].restart_count == 1)
        await rig.until(lambda: runs(rig, "proxy"))
        before = trio.current_time()
        rig.runtime.finish(rig.runtime.find("main").id, 0)
        await rig.until_phase("job", "Succeeded")
        (told_at, _, _), (killed_at, _, number), *_ = rig.runtime.signals
        assert (number, told_at >= before, 29.9 < killed_at - told_at < 32) == (9, True, True)
        assert not runs(rig, "proxy")


async def test_a_container_added_later_to_look_in(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        uid = rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        plain = pod_document("plain")["spec"]["containers"][0]
        debugger = {**plain, "name": "look", "targetContainerName": "main"}
        doc = rig.store.get(key("web"))
        spec = {**doc["spec"], "ephemeralContainers": [debugger]}
        rig.store.commit_now([Replace(key("web"), {**doc, "spec": spec}, uid=uid, base=doc)])
        await rig.until(lambda: runs(rig, "look"))
        payload = rig.runtime.payloads[rig.runtime.find("look").id]
        assert payload["pidns"] == {"nsmode": "container", "value": rig.runtime.find("main").id}
        assert [m["destination"] for m in payload["mounts"]][:2] == [
            "/etc/resolv.conf",
            "/etc/hosts",
        ]

        def states():
            return [c.state for c in rig.status("web").ephemeral_container_statuses]

        await rig.until(lambda: any(s.running is not None for s in states()))
        rig.runtime.finish(rig.runtime.find("look").id, 3)
        await rig.until(lambda: any(s.terminated is not None for s in states()))
        await trio.sleep(600)
        assert rig.runtime.find("look").labels["io.edgek.attempt"] == "0", "it is not restarted"
        assert rig.status("web").phase == "Running"


async def test_annotated_commands_run_in_order_until_one_fails(tmp_path, autojump_clock):
    steps = [{"command": ["a"], "user": "root"}, {"command": ["b"]}, {"command": ["c"]}]
    document = hooked(securityContext={"runAsNonRoot": True, "runAsUser": 5})
    document["metadata"]["annotations"] = {"edgek.dev/hooks": json.dumps({"main/postStart": steps})}
    async with running_rig(tmp_path) as rig:
        rig.hooks.answers["b"] = "command ended with exit code 7"
        rig.create(document)
        await rig.until(lambda: len(rig.hooks.calls) >= 3)
        assert [call[2] for call in rig.hooks.calls[:3]] == ["a", "b", "preStop"]
        assert [overrides.user for overrides in rig.hooks.overrides[:2]] == ["root", ""]
        assert rig.hooks.overrides[0].non_root
