"""The pods of a node over a fake runtime: store in, containers and status out."""

from __future__ import annotations

import copy
import time
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from attrs import evolve

from edgek.api.codec import structure_lenient, unstructure_part
from edgek.api.meta import ObjectKey, get_condition
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import Create, Delete, Event, EventType, PutStatus, Replace, Revision
from edgek.config import Config
from edgek.controllers.nodes import disk_pressure
from edgek.errors import NetworkUnavailable, RuntimeFailed
from edgek.host.facts.health import RUNTIME
from edgek.host.mounts.prepare import empty_dir, pod_dir
from edgek.host.runtime.model import Image, Phase
from edgek.pods.files import PodFiles, log_end
from edgek.pods.plan import DRAIN_FAR_S, DRAIN_S, LINGER_FAR_S, LINGER_S
from edgek.pods.worker import PodWorker
from tests.support.pods.podman_rig import NODE, Rig, key, pod_document, running_rig


def phases(rig: Rig) -> list[tuple[str, str, Phase]]:
    return sorted(
        (c.labels.get("io.edgek.container", "infra"), c.labels.get("io.edgek.attempt", ""), c.phase)
        for c in rig.runtime.containers.values()
    )


async def test_a_bound_pod_runs_and_says_so(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        uid = rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        status = rig.status("web")
        assert status.pod_ip == "10.42.0.2"
        assert [ip.ip for ip in status.pod_ips] == ["10.42.0.2", "fd00::a2a:2"]
        assert status.host_ip == "192.0.2.1"
        assert status.container_statuses[0].ready
        assert {c.type: c.status for c in status.conditions} == dict.fromkeys(
            ("PodScheduled", "Initialized", "ContainersReady", "Ready"), "True"
        )
        assert rig.network.attached() == {uid: "10.42.0.2"}
        made = rig.runtime.payloads[rig.runtime.find("main").id]
        assert [m["destination"] for m in made["mounts"]] == [
            "/etc/resolv.conf", "/etc/hosts", "/dev/termination-log",
        ]  # fmt: skip
        await rig.until(lambda: bool(rig.events("Started")))


async def test_no_container_starts_before_the_policies_that_select_its_pod_hold(
    tmp_path, autojump_clock
):
    async with running_rig(tmp_path) as rig:
        rig.reach.unguarded.add(uid := rig.create(pod_document("web")))
        await rig.until(lambda: bool(rig.events("FailedCreatePodSandBox")))
        assert "to apply network policies" in rig.events("FailedCreatePodSandBox")[0]
        assert rig.network.attached() == {}
        assert rig.runtime.find("main").phase is Phase.CREATED
        rig.reach.unguarded.remove(uid)
        rig.reach.move()
        await rig.until_phase("web", "Running")


async def test_a_status_that_others_words_have_replaced_is_said_again(tmp_path, autojump_clock):
    """A creation of the same pod elsewhere, merged into this one, brings an empty status along."""
    async with running_rig(tmp_path) as rig:
        uid = rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        before = rig.status("web")
        for _ in range(2):
            rig.store.commit_now([PutStatus(key("web"), {"phase": "Pending"}, uid=uid)])
            assert rig.status("web") != before
            await rig.until(lambda: rig.status("web") == before)
        revision = rig.store.revision()
        await trio.sleep(60)
        assert rig.store.revision() == revision, "it says nothing that is known"


async def test_a_pod_of_another_node_is_left_alone(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.store.commit_now([Create(key("far"), pod_document("far"))])
        rig.create(pod_document("near"))
        await rig.until_phase("near", "Running")
        assert {c.labels["io.edgek.pod"] for c in rig.runtime.containers.values()} == {"near"}


async def test_first_restart_is_at_once_the_second_waits(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        before = trio.current_time()
        rig.runtime.finish(rig.runtime.find("main").id, 3)
        await rig.until(lambda: rig.runtime.find("main").phase is Phase.RUNNING)
        assert trio.current_time() - before < 5
        await rig.until(lambda: rig.status("web").container_statuses[0].restart_count == 1)
        last = rig.status("web").container_statuses[0].last_state.terminated
        assert last is not None
        assert (last.exit_code, last.reason) == (3, "Error")

        before = trio.current_time()
        rig.runtime.finish(rig.runtime.find("main").id, 3)

        def backed_off() -> bool:
            waiting = rig.status("web").container_statuses[0].state.waiting
            return waiting is not None and waiting.reason == "CrashLoopBackOff"

        await rig.until(backed_off)
        await rig.until(lambda: rig.runtime.find("main").labels["io.edgek.attempt"] == "2")
        await rig.until(lambda: rig.runtime.find("main").phase is Phase.RUNNING)
        assert 10 <= trio.current_time() - before < 15
        # the newest and the one before are kept, no more
        await rig.until(lambda: len(phases(rig)) == 3)
        await rig.until(lambda: bool(rig.events("BackOff")))


async def test_a_pods_new_image_is_run(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        new = rig.runtime.local["web:2"] = Image("sha256:new")
        document = copy.deepcopy(dict(rig.store.get(key("web")) or {}))
        document["spec"]["containers"][0]["image"] = "web:2"
        rig.store.commit_now([Replace(key("web"), document)])
        await rig.until(lambda: rig.status("web").container_statuses[0].image == "web:2")
        await rig.until(lambda: rig.status("web").container_statuses[0].ready)
        (said,) = rig.status("web").container_statuses
        assert (said.restart_count, said.image_id) == (1, new.id)


async def test_deletion_waits_for_the_grace_period_then_kills(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        stubborn = {"command": ["/bin/ignore-term"]}
        uid = rig.create(pod_document("web", container=stubborn, terminationGracePeriodSeconds=30))
        await rig.until_phase("web", "Running")
        before = trio.current_time()
        rig.delete("web", grace_s=7)
        await rig.until(lambda: rig.pod("web") is None)
        (term_at, _, term), (kill_at, _, kill) = rig.runtime.signals
        assert (term, kill) == (15, 9)
        assert term_at - before < 1
        assert 6.99 <= kill_at - before < 8
        assert rig.runtime.containers == {}
        assert rig.network.attached() == {}
        assert rig.store.tombstoned(uid)
        await rig.until(lambda: rig.pods.workers == {})
        assert not (tmp_path / "state" / "pods" / uid).exists()


async def test_a_host_whose_clock_is_an_hour_ahead_gives_the_whole_grace(
    tmp_path, autojump_clock, monkeypatch
):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web", container={"command": ["/bin/ignore-term"]}))
        await rig.until_phase("web", "Running")
        ahead = SimpleNamespace(time=lambda: time.time() + 3600)
        monkeypatch.setattr("edgek.pods.worker.time", ahead)
        before = trio.current_time()
        rig.delete("web", grace_s=7)
        await rig.until(lambda: rig.pod("web") is None)
        (_, _, term), (kill_at, _, kill) = rig.runtime.signals
        assert (term, kill) == (15, 9)
        assert 6.99 <= kill_at - before < 8


async def test_a_pod_is_ended_when_its_active_deadline_has_passed(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        created, before = time.time(), trio.current_time()
        rig.create(pod_document("web", activeDeadlineSeconds=300))
        await rig.until_phase("web", "Failed")
        # the start is known by the wall clock, in whole seconds, and that runs here too
        assert trio.current_time() - before + time.time() - created >= 299
        assert trio.current_time() - before < 302
        assert rig.status("web").reason == "DeadlineExceeded"
        await rig.until(lambda: rig.runtime.find("main").phase is Phase.EXITED)
        assert rig.runtime.signals[0][2] == 15
        await trio.sleep(600)
        assert rig.runtime.find("main").labels["io.edgek.attempt"] == "0", "and not restarted"


async def test_a_pod_past_its_deadline_has_failed_only_once_it_has_stopped(
    tmp_path, autojump_clock
):
    async with running_rig(tmp_path) as rig:
        stubborn = {"command": ["/bin/ignore-term"]}
        rig.create(pod_document("web", container=stubborn, activeDeadlineSeconds=60))
        await rig.until_phase("web", "Failed")
        assert rig.runtime.find("main").phase is Phase.EXITED
        assert rig.status("web").reason == "DeadlineExceeded"


async def test_forced_deletion_kills_at_once(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web", container={"command": ["/bin/ignore-term"]}))
        await rig.until_phase("web", "Running")
        before = trio.current_time()
        rig.delete("web", grace_s=0)
        await rig.until(lambda: rig.runtime.containers == {})
        (kill_at, _, number), *_ = rig.runtime.signals
        assert number == 9
        assert kill_at - before < 1


async def serve_web(rig: Rig) -> None:
    """A running pod "web" behind a Service, in the dataplane's table."""
    document = pod_document("web")
    document["metadata"]["labels"] = {"app": "web"}
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80}]},
    }
    rig.store.commit_now([Create(ObjectKey("Service", "default", "web"), service)])
    rig.create(document)
    await rig.until_phase("web", "Running")
    rig.reach.move(rig.status("web").pod_ip or "")


async def test_deletion_of_a_served_pod_lets_the_dataplane_go_first(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        await serve_web(rig)
        before = trio.current_time()
        rig.delete("web", grace_s=30)
        await rig.until(lambda: rig.pods.workers[next(iter(rig.pods.workers))].draining)
        told = trio.current_time()
        rig.reach.move()
        await rig.until(lambda: bool(rig.runtime.signals))
        signalled = rig.runtime.signals[0][0]
        assert signalled - told >= LINGER_S - 0.01
        assert signalled - before < DRAIN_S


async def test_a_dataplane_that_never_lets_go_holds_a_deletion_up_for_a_second(
    tmp_path, autojump_clock
):
    async with running_rig(tmp_path) as rig:
        await serve_web(rig)
        before = trio.current_time()
        rig.delete("web", grace_s=30)
        await rig.until(lambda: bool(rig.runtime.signals))
        assert DRAIN_S - 0.01 <= rig.runtime.signals[0][0] - before < DRAIN_S + 1


async def test_while_another_host_is_there_its_dataplane_gets_longer(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        await serve_web(rig)
        other = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "elsewhere"}}
        rig.store.commit_now([Create(ObjectKey("Node", "", "elsewhere"), other)])
        rig.delete("web", grace_s=30)
        await rig.until(lambda: rig.pods.workers[next(iter(rig.pods.workers))].draining)
        told = trio.current_time()
        rig.reach.move()
        await rig.until(lambda: bool(rig.runtime.signals))
        assert LINGER_FAR_S - 0.01 <= rig.runtime.signals[0][0] - told < DRAIN_FAR_S


async def test_a_new_agent_still_knows_of_an_oom_kill(tmp_path, nursery, autojump_clock):
    await (rig := Rig(tmp_path)).start(nursery)
    rig.create(pod_document("web", restartPolicy="Never"))
    await rig.until_phase("web", "Running")
    rig.runtime.finish(rig.runtime.find("main").id, 137, oom=True)
    await rig.until_phase("web", "Failed")
    rig.stop()
    await rig.start(nursery)
    await trio.sleep(100)
    assert rig.status("web").container_statuses[0].state.terminated.reason == "OOMKilled"


async def test_a_new_agent_adopts_what_runs(tmp_path, autojump_clock):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        uid = rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        rig.runtime.finish(rig.runtime.find("main").id, 1)
        await rig.until(lambda: rig.status("web").container_statuses[0].restart_count == 1)
        await rig.until(lambda: rig.runtime.find("main").phase is Phase.RUNNING)
        kept = dict(rig.runtime.containers)
        rig.stop()
        del rig.runtime.calls[:]
        await rig.start(nursery)
        await rig.pods.adopted.wait()
        await rig.until(lambda: rig.pods.running(uid, "main") is not None)
        await trio.sleep(100)
        assert rig.runtime.containers == kept
        assert rig.runtime.calls == ["info", "list", "images"]
        assert rig.status("web").phase == "Running"
        assert rig.status("web").container_statuses[0].restart_count == 1
        # and it hears the next end
        rig.runtime.finish(rig.runtime.find("main").id, 1)
        await rig.until(lambda: rig.status("web").container_statuses[0].restart_count == 2)
        nursery.cancel_scope.cancel()


async def test_after_a_boot_no_pod_is_called_ready_before_it_runs(tmp_path, autojump_clock):
    """Podman may wake late: until then the store must not send clients to yesterday's pods."""
    rig = Rig(tmp_path)

    def condition(type_: str) -> tuple[str, str | None]:
        found = get_condition(rig.status("web").conditions, type_)
        assert found is not None
        return found.status, found.reason

    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        address = rig.status("web").pod_ip
        rig.stop()
        for c in tuple(rig.runtime.containers.values()):
            if c.phase is Phase.RUNNING:
                rig.runtime.finish(c.id, None)
        rig.network.pods.clear()
        rig.runtime.unavailable("not yet awake")
        await rig.start(nursery)
        assert condition("Ready") == ("False", "HostStarted")
        assert condition("ContainersReady") == ("False", "HostStarted")
        (container,) = rig.status("web").container_statuses
        assert (container.ready, container.started, container.state.running) == (False, False, None)
        assert rig.status("web").pod_ip == address, "its address stays its own"
        rig.runtime.recover()
        await rig.until(lambda: condition("Ready")[0] == "True")
        nursery.cancel_scope.cancel()


async def test_only_a_tombstone_removes(tmp_path, autojump_clock):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod_document("dead"))
        await rig.until_phase("dead", "Running")
        rig.stop()
        rig.store.commit_now([Delete(key("dead"), grace_s=0)])
        labels = {"io.edgek.uid": "nobody-knows", "io.edgek.pod": "lost", "io.edgek.cluster": "",
                  "io.edgek.namespace": "default", "io.edgek.address": "10.42.0.2"}  # fmt: skip
        lost = await rig.runtime.create_pod(
            {"name": "lost", "infra_name": "lost-infra", "labels": labels}
        )
        await rig.runtime.start(lost.infra_id)
        await rig.start(nursery)
        await rig.until(lambda: len(rig.runtime.containers) == 1)
        assert lost.infra_id in rig.runtime.containers
        assert rig.pods.quarantined() == (key("lost"),)
        assert rig.pods.report()["quarantinedCount"] == 1
        await rig.until(lambda: rig.board.parts[RUNTIME].reason == "UnknownPods")
        # its address is nobody else's
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        assert rig.status("web").pod_ip != "10.42.0.2"
        nursery.cancel_scope.cancel()


async def test_a_hung_runtime_is_said_and_healed(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("one"))
        await rig.until_phase("one", "Running")
        rig.runtime.unavailable("no answer")
        rig.create(pod_document("two"))
        await rig.until(lambda: not rig.board.parts[RUNTIME].ok)
        rig.runtime.finish(rig.runtime.find("main").id, 1)
        await trio.sleep(5)
        assert rig.status("one").container_statuses[0].state.running is None
        rig.runtime.recover()
        await rig.until_phase("two", "Running")
        await rig.until(lambda: rig.status("one").container_statuses[0].restart_count == 1)
        await rig.until(lambda: rig.board.parts[RUNTIME].ok)


async def test_termination_needs_no_runtime(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web", container={"command": ["/bin/ignore-term"]}))
        await rig.until_phase("web", "Running")
        rig.runtime.unavailable()
        rig.delete("web", grace_s=5)
        main = rig.runtime.find("main").id
        await rig.until(lambda: rig.runtime.containers[main].phase is Phase.EXITED)
        rig.runtime.recover()
        await rig.until(lambda: rig.pod("web") is None)


async def test_missing_configmap_is_waited_for_not_polled(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        source = {"configMapKeyRef": {"name": "settings", "key": "color"}}
        rig.create(pod_document("web", container={"env": [{"name": "C", "valueFrom": source}]}))

        def waits() -> bool:
            statuses = rig.status("web").container_statuses
            waiting = statuses[0].state.waiting if statuses else None
            return waiting is not None and waiting.reason == "CreateContainerConfigError"

        await rig.until(waits)
        calls = len(rig.runtime.calls)
        await trio.sleep(1000)
        assert len(rig.runtime.calls) == calls
        config = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"color": "red"},
                  "metadata": {"name": "settings", "namespace": "default"}}  # fmt: skip
        rig.store.commit_now([Create(ObjectKey("ConfigMap", "default", "settings"), config)])
        await rig.until_phase("web", "Running")
        assert rig.runtime.payloads[rig.runtime.find("main").id]["env"] == {"C": "red"}


async def test_missing_volume_source_is_waited_for(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        volume = {"name": "v", "configMap": {"name": "files"}}
        rig.create(pod_document("web", volumes=[volume]))
        await rig.until(lambda: bool(rig.events("FailedMount")))
        config = {"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "b"},
                  "metadata": {"name": "files", "namespace": "default"}}  # fmt: skip
        rig.store.commit_now([Create(ObjectKey("ConfigMap", "default", "files"), config)])
        await rig.until_phase("web", "Running")


async def test_missing_image_backs_off_and_heals(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web", container={"image": "example.org/none:1"}))
        seen: list[str] = []

        def backed_off() -> bool:
            statuses = rig.status("web").container_statuses
            waiting = statuses[0].state.waiting if statuses else None
            if waiting is not None and waiting.reason and waiting.reason not in seen:
                seen.append(waiting.reason)
            return "ImagePullBackOff" in seen

        await rig.until(backed_off)
        assert seen == ["ErrImagePull", "ImagePullBackOff"]
        rig.runtime.remote["example.org/none:1"] = rig.runtime.local["localhost/busybox:1"]
        await rig.until_phase("web", "Running")


async def test_a_compose_service_is_told_how_to_log_in(tmp_path, autojump_clock):
    async def refuse(*_, **__):
        raise RuntimeFailed("unauthorized")

    async with running_rig(tmp_path) as rig:
        rig.runtime.pull = refuse
        doc = pod_document("web", container={"image": "example.org/none:1"})
        doc["metadata"]["labels"] = {COMPOSE_SERVICE: "web"}
        rig.create(doc)
        await rig.until(lambda: "ErrImagePull" in str(rig.status("web")))
        for said in (str(rig.status("web")), str(rig.events("Failed"))):
            assert "if it is private, store a login as `edgek help images` shows" in said
        assert "'problem': 'Denied'" in str(rig.status("web"))


async def test_image_policies(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        never = {"image": "example.org/none:1", "imagePullPolicy": "Never"}
        rig.create(pod_document("never", container=never))
        # registry unreachable, image here: runs, and says what happened
        rig.create(pod_document("always", container={"imagePullPolicy": "Always"}))
        await rig.until_phase("always", "Running")
        await rig.until(lambda: bool(rig.events("PullFailed")))

        def refused() -> bool:
            statuses = rig.status("never").container_statuses
            waiting = statuses[0].state.waiting if statuses else None
            return waiting is not None and waiting.reason == "ErrImageNeverPull"

        await rig.until(refused)
        assert "pull example.org/none:1" not in rig.runtime.calls


async def test_init_containers_one_by_one_then_the_app(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        inits = [{"name": n, "image": "localhost/busybox:1"} for n in ("first", "second")]
        rig.create(pod_document("web", initContainers=inits))

        def is_running(name: str) -> bool:
            return any(
                c.labels.get("io.edgek.container") == name and c.phase is Phase.RUNNING
                for c in rig.runtime.containers.values()
            )

        await rig.until(lambda: is_running("first"))
        assert not is_running("second")
        rig.runtime.finish(rig.runtime.find("first").id, 1)  # fails: tried again
        await rig.until(lambda: is_running("first"))
        rig.runtime.finish(rig.runtime.find("first").id, 0)
        await rig.until(lambda: is_running("second"))
        assert rig.status("web").phase == "Pending"
        rig.runtime.finish(rig.runtime.find("second").id, 0)
        await rig.until_phase("web", "Running")
        assert [c.restart_count for c in rig.status("web").init_container_statuses] == [1, 0]


async def test_after_a_boot_init_containers_run_again_and_others_go_on(tmp_path, autojump_clock):
    """What they made in memory is gone. A pod without any needs no new container."""
    rig = Rig(tmp_path)

    def runs(pod: str, container: str, attempt: str) -> bool:
        return any(
            (c.labels["io.edgek.pod"], c.labels.get("io.edgek.container")) == (pod, container)
            and c.labels["io.edgek.attempt"] == attempt
            and c.phase is Phase.RUNNING
            for c in rig.runtime.containers.values()
            if not c.infra
        )

    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        init = {"name": "first", "image": "localhost/busybox:1"}
        rig.create(pod_document("web", initContainers=[init]))
        rig.create(pod_document("plain"))
        await rig.until(lambda: runs("web", "first", "0"))
        rig.runtime.finish(rig.runtime.find("first").id, 0)
        await rig.until_phase("web", "Running")
        await rig.until_phase("plain", "Running")
        for boot in ("1", "2", "3"):
            rig.stop()
            rig.runtime.boot()
            rig.network.pods.clear()
            await rig.start(nursery)
            await rig.until(lambda boot=boot: runs("web", "first", boot))
            assert not runs("web", "main", boot)
            rig.runtime.finish(rig.runtime.find("first").id, 0)
            await rig.until(lambda boot=boot: runs("web", "main", boot))
            assert rig.runtime.find("main").labels["io.edgek.crashes"] == "0"
            await rig.until(lambda: runs("plain", "main", "0"))
        nursery.cancel_scope.cancel()


async def test_a_name_that_is_taken_by_what_nobody_lists_is_freed(tmp_path, autojump_clock):
    """Power went in the middle of a creation."""
    async with running_rig(tmp_path) as rig:
        uid = rig.create(pod_document("web"))
        name = f"edgek_default_web_{uid[:8]}"
        rig.runtime.leftovers |= {name, f"{name}_main_0"}
        await rig.until_phase("web", "Running")


async def test_lost_sandbox_is_made_anew_with_the_same_address(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        address = rig.status("web").pod_ip
        infra = next(c for c in rig.runtime.containers.values() if c.infra)
        rig.runtime.finish(infra.id, 137)
        await rig.until(lambda: rig.status("web").container_statuses[0].restart_count == 1)
        await rig.until(lambda: rig.status("web").container_statuses[0].ready)
        assert infra.id not in rig.runtime.containers
        assert rig.status("web").pod_ip == address


async def test_a_pod_that_ran_to_its_end_stays_ended(tmp_path, autojump_clock):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod_document("job", restartPolicy="Never"))
        await rig.until_phase("job", "Running")
        rig.runtime.finish(rig.runtime.find("main").id, 0)
        await rig.until_phase("job", "Succeeded")
        infra = next(c for c in rig.runtime.containers.values() if c.infra)
        await rig.until(lambda: rig.runtime.containers[infra.id].phase is Phase.EXITED)
        assert rig.network.attached() == {}
        rig.stop()
        del rig.runtime.calls[:]
        await rig.start(nursery)
        await rig.pods.adopted.wait()
        await trio.sleep(100)
        assert rig.runtime.calls == ["info", "list", "images"]
        assert rig.status("job").phase == "Succeeded"
        nursery.cancel_scope.cancel()


async def test_a_pod_from_before_there_was_ipv6_tells_of_both_addresses_and_runs_on(
    tmp_path, autojump_clock
):
    rig = Rig(tmp_path)
    rig.network.ipv6_prefix = ""  # a host that does not carry it, or not yet
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        assert [ip.ip for ip in rig.status("web").pod_ips] == ["10.42.0.2"]
        rig.stop()
        rig.network.ipv6_prefix = "fd00::/96"
        del rig.runtime.calls[:]
        await rig.start(nursery)
        await rig.until(lambda: len(rig.status("web").pod_ips) == 2)
        assert [ip.ip for ip in rig.status("web").pod_ips] == ["10.42.0.2", "fd00::a2a:2"]
        assert not [c for c in rig.runtime.calls if c.startswith(("create", "start", "stop"))]
        nursery.cancel_scope.cancel()


async def test_podmans_refusal_is_shown_in_its_words(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.runtime.refuse["create_pod"] = "pause binary not found"
        rig.create(pod_document("web"))
        await rig.until(lambda: bool(rig.events("FailedCreatePodSandBox")))
        assert "pause binary not found" in rig.events("FailedCreatePodSandBox")[0]
        del rig.runtime.refuse["create_pod"]
        await rig.until_phase("web", "Running")


async def test_a_container_that_cannot_start_backs_off(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.create(pod_document("good"))
        await rig.until_phase("good", "Running")
        rig.runtime.refuse["start"] = "executable not found"
        rig.runtime.finish(rig.runtime.find("main").id, 1)

        def start_error() -> bool:
            last = rig.status("good").container_statuses[0].last_state.terminated
            return last is not None and last.reason == "StartError"

        await rig.until(start_error)
        assert rig.status("good").container_statuses[0].state.waiting is not None


@pytest.mark.parametrize(
    ("call", "error", "cause"),
    [
        ("pull", "manifest unknown", "UnknownManifest"),
        ("pull", "toomanyrequests", "RateLimited"),
        ("create_pod", "exceeded num_locks (2048)", "LockLimit"),
        ("start", "pipe2: too many open files", "FileLimit"),
    ],
)
async def test_a_runtime_error_gets_its_cause(tmp_path, autojump_clock, call, error, cause):
    async with running_rig(tmp_path) as rig:
        rig.runtime.remote["example.org/web:1"] = rig.runtime.local["localhost/busybox:1"]
        rig.runtime.refuse[call] = error
        rig.create(pod_document("web", container={"image": "example.org/web:1"}))

        def has_cause() -> bool:
            statuses = rig.status("web").container_statuses
            states = (c.last_state.terminated or c.state.waiting for c in statuses)
            return any(state and state.facts.get("cause") == cause for state in states)

        await rig.until(has_cause)


async def test_network_failure_keeps_the_app_waiting(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        rig.network.refuse = NetworkUnavailable("create veth: no room")
        rig.create(pod_document("web"))
        await rig.until(lambda: bool(rig.events("FailedCreatePodSandBox")))
        await rig.until(lambda: len(rig.runtime.containers) == 2)
        await trio.sleep(100)
        assert rig.runtime.find("main").phase is Phase.CREATED
        rig.network.refuse = None
        await rig.until_phase("web", "Running")


async def test_addresses_are_not_doubled_when_many_start_at_once(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        look_up = rig.runtime.image

        async def take_a_while(reference: str) -> Image | None:
            await trio.sleep(0.1)  # as Podman does
            return await look_up(reference)

        rig.runtime.image = take_a_while
        names = [f"web-{n}" for n in range(20)]
        for name in names:
            rig.create(pod_document(name))
        for name in names:
            await rig.until_phase(name, "Running")
        assert len({rig.status(name).pod_ip for name in names}) == 20
        # one lookup of the image served all that asked at the same time
        assert rig.runtime.calls.count("image localhost/busybox:1") < 5


async def test_more_pods_than_the_limit_are_refused(tmp_path, autojump_clock):
    async with running_rig(tmp_path, pods_max=2) as rig:
        for name in ("a", "b"):
            rig.create(pod_document(name))
            await rig.until_phase(name, "Running")
        rig.create(pod_document("c"))
        await rig.until_phase("c", "Failed")
        assert rig.status("c").reason == "OutOfpods"
        assert len(rig.pods.workers) == 2
        rig.delete("c")
        await rig.until(lambda: rig.pod("c") is None)


async def test_what_has_ended_takes_no_place_and_no_room(tmp_path, autojump_clock):
    volume = {"volumes": [{"name": "v", "emptyDir": {}}]}
    mount = {"volumeMounts": [{"name": "v", "mountPath": "/v"}]}
    async with running_rig(tmp_path, pods_max=1) as rig:
        uid = rig.create(pod_document("job", container=mount, restartPolicy="Never", **volume))
        await rig.until_phase("job", "Running")
        place = empty_dir(rig.config, uid, "v")
        assert place.is_dir()
        rig.runtime.finish(rig.runtime.find("main").id, 0)
        await rig.until_phase("job", "Succeeded")
        await rig.until(lambda: not place.exists())
        assert (pod_dir(rig.config, uid) / "logs").is_dir()
        rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")


async def test_room_that_two_hosts_gave_away_is_given_once(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        room = {"allocatable": {"cpu": "1", "memory": "1Gi", "pods": "110"}}
        rig.store.commit_now([PutStatus(ObjectKey("Node", "", NODE), room)])
        half = {"resources": {"requests": {"memory": "600Mi"}}}
        rig.create(pod_document("first", container=half))
        await rig.until_phase("first", "Running")
        rig.create(pod_document("second", container=half))
        await rig.until_phase("second", "Failed")
        assert rig.status("second").reason == "OutOfmemory"
        assert rig.status("first").phase == "Running"
        rig.create(pod_document("third", container={"resources": {"requests": {"cpu": "2"}}}))
        await rig.until_phase("third", "Failed")
        assert rig.status("third").message.endswith("2000m of cpu, but this node has 1000m left")


async def test_logs_of_more_than_two_attempts_are_not_kept(tmp_path, autojump_clock):
    files = PodFiles(Rig(tmp_path).config, "uid")
    for attempt in range(4):
        files.make("main", attempt)
        log, words = files.paths("main", attempt)
        log.write_text("x")
        log.with_name(f"{attempt}.log.1").write_text("x")
    assert sorted(p.name for p in log.parent.iterdir()) == ["2.log", "2.log.1", "3.log", "3.log.1"]
    assert sorted(p.name for p in words.parent.iterdir()) == ["2", "3"]


@pytest.mark.parametrize(("state", "ended"), [("waiting", 1), ("waiting", 0), ("running", 0)])
def test_the_end_of_the_log_is_that_of_the_run_that_ended(tmp_path, state, ended):
    config = Config(node_name="n1", state_dir=tmp_path)
    for attempt in range(2):
        PodFiles(config, "uid").make("main", attempt)
        log, _ = PodFiles(config, "uid").paths("main", attempt)
        log.write_text(f"2027-01-04T10:00:00Z stderr F run {attempt}\n")
    status = {"restartCount": 1, "name": "main", "containerID": "id1", "state": {state: {}}}
    status["lastState"] = {"terminated": {"exitCode": 1, "containerID": f"id{ended}"}}
    doc = {"kind": "Pod", "metadata": {"uid": "uid"}, "status": {"containerStatuses": [status]}}
    pod = structure_lenient(doc)
    assert log_end(config, pod, pod.status.container_statuses[0]) == f"run {ended}"


async def test_leftovers_of_a_killed_removal_are_swept(tmp_path, autojump_clock):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        uid = rig.create(pod_document("dead"))
        rig.store.commit_now([Delete(key("dead"), grace_s=0)])
        left, unknown = (tmp_path / "state" / "pods" / name for name in (uid, "nobody-knows"))
        left.mkdir(parents=True)
        unknown.mkdir()
        await rig.start(nursery)
        await rig.until(lambda: not left.exists())
        assert unknown.exists()
        nursery.cancel_scope.cancel()


async def test_a_podman_that_answers_nonsense_politely_is_not_well(tmp_path, autojump_clock):
    rig = Rig(tmp_path)
    rig.runtime.refuse["info"] = "<html>502 Bad Gateway</html>"
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        await rig.until(lambda: RUNTIME in rig.board.parts)
        told = rig.board.parts[RUNTIME]
        assert (told.ok, told.reason) == (False, "RuntimeRefuses")
        assert "502 Bad Gateway" in told.message
        assert rig.pods.report()["ready"] is False
        del rig.runtime.refuse["info"]
        await rig.until(lambda: rig.board.parts[RUNTIME].ok)
        nursery.cancel_scope.cancel()


async def test_a_disk_that_refuses_costs_the_container_not_the_agent(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        uid = rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        files = pod_dir(rig.config, uid) / "termination"
        away = files.rename(files.with_name("away"))
        files.touch()  # no directory can be made here, as on a disk that is full or read-only
        rig.runtime.finish(rig.runtime.find("main").id, 1)

        def waiting() -> str:
            state = rig.status("web").container_statuses[0].state.waiting
            return state.reason + (state.message or "") if state is not None else ""

        await rig.until(lambda: "CreateContainerError" in waiting())
        assert "Not a directory" in waiting()
        assert "termination" in waiting()
        files.unlink()
        away.rename(files)
        await rig.until(lambda: rig.status("web").container_statuses[0].ready)


async def test_a_pod_that_turns_out_to_be_bound_elsewhere_ends_here_and_lives_on(
    tmp_path, autojump_clock
):
    """Two sides of a partition bound one pod to two nodes, and this one lost."""
    async with running_rig(tmp_path) as rig:
        uid = rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        await rig.until(lambda: bool(rig.events("Started")))
        await trio.testing.wait_all_tasks_blocked(0.01)
        doc = rig.store.get(key("web"))
        moved = {**doc, "spec": {**doc["spec"], "nodeName": "n9"}}
        revision = Revision(rig.cache.revision + 1)
        rig.cache.apply([Event(revision, EventType.MODIFIED, key("web"), moved, doc)])
        await rig.until(lambda: rig.pods.workers == {})
        assert rig.runtime.containers == {}
        assert rig.network.attached() == {}
        assert not rig.store.tombstoned(uid), "the pod is the other node's"
        assert rig.store.get(key("web")) is not None


async def test_a_pod_that_must_not_run_while_its_node_is_cut_off(tmp_path, autojump_clock):
    policy = {
        "apiVersion": "edgek.dev/v1", "kind": "WorkloadPolicy",
        "metadata": {"name": "careful", "namespace": "default"},
        "spec": {"targets": {"selector": {}}, "lostAfter": "30s", "onPartition": "stop"},
    }  # fmt: skip
    async with running_rig(tmp_path) as rig:
        rig.store.commit_now([Create(ObjectKey("WorkloadPolicy", "default", "careful"), policy)])
        uid = rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        rig.cache.present(NodeLiveness(cut_off=Away(time.time() - 31)))
        await rig.until(lambda: rig.runtime.find("main").phase is Phase.EXITED)

        def held() -> bool:
            waiting = rig.status("web").container_statuses[0].state.waiting
            return waiting is not None and waiting.reason == "CutOff"

        await rig.until(held)
        said = rig.status("web").container_statuses[0].state.waiting.message
        assert "fewer than half of the members" in said
        assert "WorkloadPolicy careful keeps it stopped" in said
        assert not rig.store.tombstoned(uid)
        rig.cache.present(NodeLiveness())
        await rig.until(lambda: rig.runtime.find("main").phase is Phase.RUNNING)
        (c,) = next(iter(rig.pods.workers.values())).state.observed.containers[-1:]
        assert (c.attempt, c.crashes) == (1, 0), "that was no crash"


async def test_an_evicted_pod_is_ended_and_stays_evicted(tmp_path, autojump_clock):
    """Its controller says so in the status, which is this task's own register otherwise."""
    async with running_rig(tmp_path) as rig:
        uid = rig.create(pod_document("web"))
        await rig.until_phase("web", "Running")
        said = disk_pressure.evicted(rig.pod("web"), "the node was short of disk", time.time())
        rig.store.commit_now([PutStatus(key("web"), unstructure_part(said), uid=uid)])
        await rig.until(lambda: not rig.runtime.containers)
        await rig.until(lambda: rig.status("web").container_statuses[0].state.running is None)
        status = rig.status("web")
        assert (status.phase, status.reason) == ("Failed", "Evicted")
        assert status.message == "the node was short of disk"
        assert not rig.store.tombstoned(uid), "its set deletes it"
        # a status from before, that came after
        late = evolve(status, phase="Running", reason=None, message=None)
        rig.store.commit_now([PutStatus(key("web"), unstructure_part(late), uid=uid)])
        assert rig.runtime.containers == {}
        rig.delete("web", grace_s=0)
        await rig.until(lambda: rig.store.tombstoned(uid))


async def test_the_node_admits_one_pod_to_a_port_of_its_host(tmp_path, autojump_clock):
    """Two schedulers, on two sides of a partition, may both have chosen this node."""
    async with running_rig(tmp_path) as rig:
        web = {"ports": [{"containerPort": 8080, "hostPort": 80, "protocol": "TCP"}]}
        rig.create(pod_document("first", container=web))
        await rig.until_phase("first", "Running")
        rig.create(pod_document("second", container=web))
        await rig.until_phase("second", "Failed")
        status = rig.status("second")
        assert status.reason == "NodePorts"
        words = "host port 80/TCP is already used by Pod default/first"
        assert words in (status.message or "")
        assert rig.status("first").phase == "Running"


async def test_a_pod_in_the_hosts_network(tmp_path, autojump_clock):
    """Where the configuration allows it: with the host's address, and without one of its own."""
    async with running_rig(tmp_path / "a", host_network_pods=True) as rig:
        uid = rig.create(pod_document("web", hostNetwork=True))
        await rig.until_phase("web", "Running")
        assert [ip.ip for ip in rig.status("web").pod_ips] == ["192.0.2.1"]
        assert uid not in rig.network.pods
        payload = next(p for p in rig.runtime.payloads.values() if "netns" in p)
        assert payload["netns"] == {"nsmode": "host"}
        assert payload["hostname"] == rig.config.node_name
    async with running_rig(tmp_path / "b") as rig:
        rig.create(pod_document("web", hostNetwork=True))
        await trio.sleep(60)
        (waiting,) = (c.state.waiting for c in rig.status("web").container_statuses)
        assert "sudo edgek host host-network" in waiting.message
        assert not rig.runtime.payloads


async def test_pods_that_wake_at_once_let_others_have_their_turn(tmp_path, monkeypatch):
    """Between two passes of the loop, in which the API is served, at most one pod plans."""
    turns = 0
    turn = PodWorker._turn

    def counted(self: PodWorker) -> float:
        nonlocal turns
        turns += 1
        return turn(self)

    monkeypatch.setattr(PodWorker, "_turn", counted)
    async with running_rig(tmp_path) as rig:
        for number in range(30):
            rig.create(pod_document(f"web-{number}"))
        await rig.until(lambda: len(rig.pods.workers) == 30)
        await rig.until_phase("web-29", "Running")
        before, most = turns, 0
        for task in rig.pods.workers.values():
            task.wake()
        while turns < before + 30:
            seen = turns
            await trio.lowlevel.checkpoint()
            most = max(most, turns - seen)
        assert most <= 2  # the end of one pass and the beginning of the next


async def test_a_pod_that_never_restarts_fails_if_a_power_cut_undid_the_record_of_its_start(
    tmp_path, autojump_clock
):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod_document("once", restartPolicy="Never"))
        await rig.until_phase("once", "Running")
        rig.stop()
        rig.network.pods.clear()
        for c in tuple(rig.runtime.containers.values()):  # as Podman 5 lists them
            phase = Phase.EXITED if c.infra else Phase.CREATED
            rig.runtime.containers[c.id] = evolve(c, phase=phase, pid=0, started_at=0.0)
        del rig.runtime.calls[:]
        await rig.start(nursery)
        await trio.sleep(30)
        (container,) = rig.status("once").container_statuses
        assert rig.status("once").phase == "Failed"
        assert (container.state.terminated.exit_code, container.restart_count) == (137, 0)
        assert not [call for call in rig.runtime.calls if call.startswith(("create", "start"))]
        nursery.cancel_scope.cancel()


async def test_after_a_power_cut_a_pod_that_never_restarts_has_failed(tmp_path, autojump_clock):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(pod_document("once", restartPolicy="Never"))
        await rig.until_phase("once", "Running")
        rig.stop()
        rig.runtime.boot()
        rig.network.pods.clear()
        await rig.start(nursery)
        await rig.until_phase("once", "Failed")
        assert rig.runtime.find("main").phase is Phase.CREATED
        (container,) = rig.status("once").container_statuses
        assert (container.state.terminated.exit_code, container.restart_count) == (137, 0)
        nursery.cancel_scope.cancel()
