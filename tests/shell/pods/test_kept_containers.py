"""A Compose container is started again in place, over a fake runtime."""

import json
import time
from pathlib import Path

import pytest
import trio
from attrs import evolve

from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import ObjectKey
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.cluster.store.api import Create, Replace
from edgek.host.runtime.model import ContainerKind, Image, ObservedContainer, Phase
from edgek.pods import runs
from edgek.pods.logs.reader import log_path
from tests.shell.pods.kept_service import SECRET, Service
from tests.support.pods.podman_rig import IMAGE

SAMPLE = Path(__file__).parents[3] / "fixtures" / "kept-containers" / "v1.json"
FROM_SECRET = {"envFrom": [{"secretRef": {"name": "db"}}]}
REBOOTS = {
    "shutdown": lambda c: evolve(c, phase=Phase.EXITED, pid=0),
    "power cut": lambda c: evolve(c, phase=Phase.CREATED, pid=0, started_at=1e9),
}


@pytest.fixture
def service(tmp_path, nursery):
    return Service(tmp_path, nursery)


async def test_a_crash_creates_and_removes_nothing(service, autojump_clock):
    await service.up()
    for restarts in (1, 2, 3):
        await service.crash(restarts)
        assert await service.runs(restarts) == service.first
        assert service.main.last_state.terminated.exit_code == restarts
    assert (service.calls("create_container"), service.calls("remove_container")) == (1, 0)
    assert service.rig.events("Recreated") == []


async def test_the_counts_and_the_back_off_outlast_the_agent(service, autojump_clock):
    await service.up("on-failure:3")
    for restarts in (1, 2):
        await service.crash(7)
        await service.runs(restarts)
    containers = service.rig.runtime.containers
    containers[service.id] = evolve(containers[service.id], started_at=time.time())  # just now
    await service.next_agent()
    await trio.sleep(5)
    assert (service.main.restart_count, service.main.last_state.terminated.exit_code) == (2, 7)
    await service.crash()
    await service.rig.until(lambda: service.main.state.waiting)
    assert "back-off 20s" in service.main.state.waiting.message
    await service.runs(3)
    await service.crash()
    await trio.sleep(700)
    assert (service.main.restart_count, service.main.state.terminated.exit_code) == (3, 1)


async def test_without_its_record_the_count_comes_from_the_status(service, autojump_clock):
    await service.up()
    await service.crash()
    await service.runs(1)
    (record,) = service.rig.config.state_dir.glob("pods/*/termination/main/*.record")
    record.write_bytes(b"")
    await service.next_agent()
    await service.crash()
    assert await service.runs(2) == service.first


@pytest.mark.parametrize(("how", "restarts"), [("shutdown", 1), ("power cut", 0)])
async def test_a_reboot_keeps_the_container(service, autojump_clock, how, restarts):
    await service.up()
    await service.next_agent(REBOOTS[how])
    assert await service.runs(restarts) == service.first
    assert (service.calls("create_pod"), service.calls("create_container")) == (1, 1)
    assert service.uid in service.rig.network.pods


def new_secret(rig):
    rig.store.commit_now([Replace(SECRET, {**rig.store.get(SECRET), "data": {"A": "Yg=="}})])


def new_image(rig):
    rig.runtime.nameless["sha256:busybox"] = rig.runtime.local[IMAGE]
    rig.runtime.local[IMAGE] = Image("sha256:newer")


def restore(rig):
    meta = {"name": "history", "namespace": "default"}
    meta["annotations"] = {"edgek.dev/restored-at": "1"}
    history = {"apiVersion": "edgek.dev/v1", "kind": "ProjectHistory", "metadata": meta}
    rig.store.commit_now([Create(ObjectKey("ProjectHistory", "default", "history"), history)])


@pytest.mark.parametrize("is_from_release", [False, True])
@pytest.mark.parametrize(
    ("change", "why"), [(new_secret, "a Secret"), (new_image, "its image"), (restore, "its data")]
)
async def test_a_change_creates_it_anew_and_says_so(
    service, autojump_clock, change, why, is_from_release
):
    await service.up(container=FROM_SECRET)
    if is_from_release:
        next(service.rig.config.state_dir.glob("pods/*/termination/main/*.record")).unlink()
        await service.next_agent()
    await service.stop()
    change(service.rig)
    service.annotate(None)
    second = await service.runs(1)
    assert second != service.first
    await service.crash()
    assert await service.runs(2) == second
    (event,) = service.rig.events("Recreated")
    assert f"because {why}" in event


async def test_a_container_of_the_release_is_kept(service, autojump_clock):
    await service.up(container=FROM_SECRET)
    next(service.rig.config.state_dir.glob("pods/*/termination/main/*.record")).unlink()
    await service.next_agent()
    await service.crash()
    assert await service.runs(1) == service.first


async def test_a_start_after_a_power_cut_makes_the_checks_too(service, autojump_clock):
    await service.up()
    new_image(service.rig)
    await service.next_agent(REBOOTS["power cut"])
    assert await service.runs(1) != service.first


@pytest.mark.parametrize(
    "error",
    [
        "too many open files",
        "runtime crun is missing",
        "crun: executable file `app` not found in $PATH: No such file or directory",
        "mounting storage for container 72c3: creating overlay mount: cannot allocate memory",
        'failed to mount shm tmpfs "/overlay-containers/other/userdata/shm": no such file',
    ],
)
async def test_failed_starts_do_not_cost_the_container(service, autojump_clock, error):
    await service.up()
    service.rig.runtime.refuse["start"] = error
    await service.crash()
    await service.rig.until(lambda: service.main.restart_count == 3)
    del service.rig.runtime.refuse["start"]
    assert await service.runs(4) == service.first


@pytest.mark.parametrize("cause", ["layer not known", "no such container"])
async def test_one_whose_storage_is_gone_is_replaced(service, autojump_clock, cause):
    await service.up()
    service.rig.runtime.refuse["start"] = f"mounting storage for container 72c3: {cause}"
    await service.crash()
    await service.rig.until(lambda: service.main.restart_count == 1)
    del service.rig.runtime.refuse["start"]
    assert await service.runs(2) != service.first
    (event,) = service.rig.events("Recreated")
    assert "lost its storage" in event


async def test_no_digest_of_a_mounted_secret_is_on_disk(service, autojump_clock):
    volumes = [{"name": "db", "secret": {"secretName": "db"}}]
    mounts = [{"name": "db", "mountPath": "/run/a", "subPath": "A"}]
    await service.up(volumes=volumes, container={"volumeMounts": mounts})
    await service.stop()
    new_secret(service.rig)
    await service.next_agent()
    service.annotate(None)
    assert await service.runs(1) != service.first
    records = service.rig.config.state_dir.glob("pods/*/termination/main/*.record")
    old, new = (json.loads(record.read_bytes())["made_of"] for record in records)
    assert old == new


@pytest.mark.parametrize("is_from_release", [False, True])
async def test_a_changed_variable_is_noticed_after_a_reboot(
    service, autojump_clock, is_from_release
):
    await service.up(container=FROM_SECRET)
    new_secret(service.rig)
    if is_from_release:
        next(service.rig.config.state_dir.glob("pods/*/termination/main/*.record")).unlink()
        await service.next_agent()
    await service.next_agent(REBOOTS["shutdown"])
    assert await service.runs(1) != service.first


def test_the_first_form_of_the_record_is_read():
    listed = ObservedContainer(id="c1", name="main", kind=ContainerKind.APP, attempt=0)
    c = runs.read(SAMPLE, listed)
    assert (c.attempt, c.first_attempt, c.crashes, c.log_from) == (2, 0, 2, (1, 64))
    assert (c.earlier.attempt, c.earlier.exit_code, c.earlier.log_from) == (1, 7, (1, 32))
    assert len(c.made_of) == 7


async def test_the_recorded_digests_still_fit_the_same_container(service, autojump_clock):
    """A digest that is computed differently would recreate every container after an upgrade."""
    await service.up(container=FROM_SECRET)
    (record,) = service.rig.config.state_dir.glob("pods/*/termination/main/*.record")
    now, then = (dict(json.loads(path.read_bytes())["made_of"]) for path in (record, SAMPLE))
    del now["mounts"], then["mounts"]  # They name the test's folder.
    assert now == then


async def test_one_that_was_removed_by_hand_is_replaced(service, autojump_clock):
    await service.up()
    await service.stop()
    del service.rig.runtime.containers[service.first]
    service.annotate(None)
    await service.rig.until(lambda: service.main.state.running)
    assert service.id != service.first


async def test_the_log_goes_on_and_previous_is_one_run(tmp_path, autojump_clock, nursery):
    service = await Service(tmp_path, nursery, container_log_bytes_max=100).up()
    for restarts, words in enumerate((["a"], ["b", "c", "d"], ["e"]), 1):
        for word in words:
            service.prints(word)
        await service.crash()
        await service.runs(restarts)
        assert await service.log(previous=True) == words
    service.prints("f")
    await service.next_agent()
    assert await service.log() == list("abcdef")
    assert await service.log(previous=True, tail=3) == ["e"]
    assert log_path(service.rig.config.state_dir, service.uid, "main", 0).stat().st_size < 100
    await service.crash()
    await service.rig.until(lambda: service.main.state.waiting)
    assert await service.log(previous=True) == ["f"]


@pytest.mark.parametrize("reboot", [None, *REBOOTS.values()], ids=["agent", *REBOOTS])
@pytest.mark.parametrize("rule", ["always", "no", "unset", "on-failure:1"])
async def test_a_stopped_pod_stays_stopped_and_starts_with_its_container(
    service, autojump_clock, rule, reboot
):
    await service.up(rule)
    service.prints("a")
    await service.stop()
    await service.next_agent(reboot)
    await trio.sleep(700)
    assert podstate.is_terminal(service.rig.pod("web"))
    assert service.main.state.terminated.exit_code == 143
    assert {c.phase for c in service.rig.runtime.containers.values()} != {Phase.RUNNING}
    assert not service.rig.network.pods
    assert await service.log() == ["a"]
    service.annotate(None)
    assert await service.runs(1) == service.first
    assert service.rig.status("web").phase == "Running"


@pytest.mark.parametrize("rule", ["no", "unset"])
async def test_one_that_ended_runs_once_more_for_each_start(service, autojump_clock, rule):
    await service.up(rule)
    for restarts in (1, 2):
        await service.crash(3)
        await trio.sleep(700)
        assert (service.main.restart_count, service.main.state.terminated.exit_code) == (
            restarts - 1,
            3,
        )
        await service.stop()
        await service.next_agent()
        service.annotate(None)
        assert await service.runs(restarts) == service.first


async def test_a_stopped_pod_holds_no_mount(service, autojump_clock):
    mount = {"name": "db", "mountPath": "/run/a", "subPath": "A"}
    volumes = [{"name": "db", "secret": {"secretName": "db"}}, {"name": "tmp", "emptyDir": {}}]
    mounts = [mount, {"name": "tmp", "mountPath": "/tmp"}]
    await service.up(volumes=volumes, container={"volumeMounts": mounts})
    (kept,) = service.rig.config.state_dir.glob("pod*/*/volumes/empty-dir/tmp")
    bound = service.rig.config.run_dir / "pods" / service.uid / "sub-path"
    bound.mkdir(exist_ok=True)  # The fake root makes no mount points.
    state = service.rig.pods.workers[service.uid].state
    await service.stop()
    assert (bound.exists(), kept.exists(), state.is_active()) == (False, True, False)
    service.rig.root.asked.clear()
    service.annotate(None)
    assert await service.runs(1) == service.first
    assert "bind" in [request["do"] for request in service.rig.root.asked]


async def test_a_stopped_pod_holds_no_lease_and_needs_it_to_start(service, autojump_clock):
    leases, identity = service.rig.leases, "Pod/default/web"
    policy = {"apiVersion": "edgek.dev/v1", "kind": "WorkloadPolicy"}
    policy["metadata"] = {"name": "one", "namespace": "default"}
    targets = {"selector": {"matchLabels": {COMPOSE_SERVICE: "main"}}}
    policy["spec"] = {"targets": targets, "lostAfter": "30s", "onPartition": "witness"}
    service.rig.store.commit_now([Create(ObjectKey("WorkloadPolicy", "default", "one"), policy)])
    leases.grant(identity, 1)
    await service.up()
    assert service.uid in leases.wanted
    await service.stop()
    assert not leases.wanted
    leases.grant(identity, None)
    service.annotate(None)
    await trio.sleep(60)
    assert service.main.state.waiting.reason == "WaitingForLease"
    leases.grant(identity, 2)
    assert await service.runs(1) == service.first


async def test_deleting_a_stopped_pod_removes_its_container(service, autojump_clock):
    await service.up()
    await service.stop()
    service.rig.delete("web", grace_s=0)
    await service.rig.until(lambda: not service.rig.pods.workers)
    assert service.rig.runtime.containers == {}
