"""A stopped Compose service keeps its pod, on three hosts."""

import pytest

from edgek.api.kinds import pod_state as podstate
from edgek.api.pod import Pod
from tests.simulation.commands.site import COMPOSE_FILE

WITH_WEB = COMPOSE_FILE.replace("volumes:\n  db:\n", "  web: {image: 'sound:1'}\nvolumes:\n  db:\n")


def pods(site, service="app"):
    every = site.world.agents[0].snapshot.list(Pod, "shop")
    return [pod for pod in every if pod.spec.containers[0].name == service]


def stop(site, service="app"):
    """Stop the project, and return the pod that the service keeps."""
    (before,) = pods(site, service)
    site.run(f"{site.shop.compose} stop")
    (pod,) = pods(site, service)
    assert podstate.is_stopped(pod)
    assert pod.metadata.uid == before.metadata.uid
    assert not site.shop.containers()
    return pod


def running(site, service="app"):
    """Wait until the service has one pod, which is ready, and return that."""
    site.wait(lambda: [podstate.is_ready(pod) for pod in pods(site, service)] == [True])
    return pods(site, service)[0]


@pytest.mark.parametrize("start", ["start", "up -d", "restart"])
def test_it_stays_stopped_and_starts_in_the_same_pod(site, start):
    site.up(WITH_WEB)
    pod = stop(site, "web")
    site.world.net.run(400.0)
    assert "Exited" in site.run(f"{site.shop.compose} ps -a")
    assert "Stopped" in site.run("edgek get pods -n shop")

    site.run(f"{site.shop.compose} {start}")

    assert running(site, "web").metadata.uid == pod.metadata.uid


@pytest.mark.parametrize("is_back_first", [True, False])
def test_it_runs_once_after_its_host_was_away(site, is_back_first):
    site.up(WITH_WEB)
    site.run(f"{site.shop.compose} stop app")
    site.run("edgek cordon n1")
    site.run(f"edgek delete pod {pods(site, 'web')[0].key.name} -n shop")
    host = running(site, "web").spec.node_name
    site.run("edgek uncordon n1")
    pod = stop(site, "web")
    site.switch_off(host)
    site.world.net.run(120.0)
    assert [each.key for each in pods(site, "web")] == [pod.key]

    if not is_back_first:
        site.run("edgek start -n shop deploy/web")
        site.wait(lambda: any(map(podstate.is_ready, pods(site, "web"))))
    site.switch_on(host)
    if is_back_first:
        assert not site.shop.containers()
        site.run("edgek start -n shop deploy/web")

    now = running(site, "web")
    assert len(site.shop.containers()) == 1
    assert now.key == pod.key or not is_back_first


def test_an_edit_and_down_remove_the_stopped_pod(site):
    pod = stop(site)
    site.up(COMPOSE_FILE.replace("    volumes:", "    environment: {A: b}\n    volumes:"))
    assert running(site).metadata.uid != pod.metadata.uid
    stop(site)
    site.run(f"{site.shop.compose} down")
    site.wait(lambda: not pods(site))


def test_scaling_to_zero_keeps_no_pod(site):
    site.run("edgek scale deploy/app -n shop --replicas 0")
    site.wait(lambda: not pods(site))


def test_a_restore_replaces_the_stopped_pod_and_starts_nothing(site):
    pod = stop(site)
    site.run(f"edgek project restore shop {site.point} --yes")
    assert not site.shop.containers()
    site.run(f"{site.shop.compose} start")
    assert running(site).metadata.uid != pod.metadata.uid


def test_it_follows_its_data_to_another_host(site):
    stop(site)
    site.run("edgek project move shop n2 --yes")
    assert not site.shop.containers()
    site.run("edgek start -n shop --all")
    assert running(site).spec.node_name == "n2"


def test_it_waits_while_the_host_of_its_data_is_cordoned(site):
    pod = stop(site)
    site.run("edgek cordon n1")
    result = site.attempt(f"{site.shop.compose} start")
    assert "edgek uncordon n1" in f"{result.failure} {result.output}"
    assert not site.shop.containers()
    site.run("edgek uncordon n1")
    assert running(site).metadata.uid == pod.metadata.uid
