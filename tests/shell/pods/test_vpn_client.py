"""What the containers behind a VPN client wait for."""

import time
from functools import partial

import pytest
import trio

from edgek.api.podspec.options import COMPOSE_SERVICE, DEPENDS_ON, RESTART
from edgek.pods.options.vpn import TUNNEL_WAIT_S
from edgek.status.reports import starts
from tests.support.pods.podman_rig import IMAGE, Rig, pod_document


def behind_vpn():
    doc = pod_document("vpn")
    doc["metadata"]["labels"] = {COMPOSE_SERVICE: "vpn"}
    doc["metadata"]["annotations"] = {DEPENDS_ON: "app:vpn=started", RESTART: "vpn=no"}
    context = {"capabilities": {"add": ["NET_ADMIN"]}}
    client = {"name": "vpn", "image": IMAGE, "securityContext": context}
    doc["spec"]["containers"] = [client, {"name": "app", "image": IMAGE}]
    return doc


async def test_the_service_that_waits_behind_it_is_not_on_its_way(tmp_path, autojump_clock):
    rig, doc = Rig(tmp_path), behind_vpn()
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(doc)
        await rig.until_phase("vpn", "Running")
        await rig.until(lambda: all(c.ready for c in rig.status("vpn").container_statuses))
        assert not starts._is_idle(rig.pod("vpn"), rig.cache.snapshot, time.time())
        rig.runtime.finish(rig.runtime.find("vpn").id, 1)
        await trio.sleep(60)
        _, app = rig.status("vpn").container_statuses
        assert app.state.waiting.message == "it waits for the container vpn to start"
        assert starts._is_idle(rig.pod("vpn"), rig.cache.snapshot, time.time())
        rig.stop()


@pytest.mark.parametrize("tunnel_s", [5, 60, 3600])
async def test_the_wait_for_a_tunnel_ends_but_not_the_watch(tmp_path, autojump_clock, tunnel_s):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(behind_vpn())
        await trio.sleep(tunnel_s)
        _, app = rig.status("vpn").container_statuses
        assert (app.state.running is not None) is (tunnel_s > TUNNEL_WAIT_S)
        rig.network.change_routes(tunnelled=True)
        await trio.sleep(5)
        assert all(c.ready for c in rig.status("vpn").container_statuses)
        # The fake's containers have no cgroups.
        assert any("no cgroup v2" in message for message in rig.events("NoKillSwitch"))
        assert bool(rig.events("LateTunnel")) is (tunnel_s > TUNNEL_WAIT_S)
        rig.stop()


async def test_a_split_tunnel_costs_a_look_only_when_routes_change(tmp_path, autojump_clock):
    rig = Rig(tmp_path)
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        rig.create(behind_vpn())
        await trio.sleep(60)
        looks = rig.network.looks
        await trio.sleep(900)
        assert rig.network.looks == looks

        for _ in range(10):
            rig.network.change_routes(tunnelled=False)
            await trio.sleep(0.1)
        await trio.sleep(60)
        assert (rig.network.looks, len(rig.network.route_watches)) == (looks + 1, 1)
        assert not rig.events("NoKillSwitch")

        rig.runtime.finish(rig.runtime.find("vpn").id, 1)
        await trio.sleep(5)
        assert not rig.network.route_watches
        rig.stop()


async def test_a_new_client_gets_a_new_network_and_the_others_are_kept(tmp_path, autojump_clock):
    rig, doc = Rig(tmp_path), behind_vpn()
    doc["metadata"]["annotations"][RESTART] = "vpn=always"
    rig.network.tunnelled = True

    def has_run(restarts):
        statuses = rig.status("vpn").container_statuses
        return [(c.ready, c.restart_count) for c in statuses] == [(True, restarts)] * 2

    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        uid = rig.create(doc)
        clients, apps, networks = set(), set(), set()
        for restarts in range(3):
            await rig.until(partial(has_run, restarts))
            clients.add(rig.runtime.find("vpn").id)
            apps.add(rig.runtime.find("app").id)
            networks.add(rig.network.pods[uid])
            (resolver,) = tmp_path.glob("**/resolv.conf")
            assert "127.0.0.1" not in resolver.read_text()
            resolver.write_text("nameserver 127.0.0.1\n")
            rig.runtime.finish(rig.runtime.find("vpn").id, 1)
        assert (len(clients), len(apps), len(networks)) == (3, 1, 3)
        rig.stop()
