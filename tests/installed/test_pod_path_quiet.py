"""A sound site raises no alarm about the pods' path, and its multicast stays in its groups.

`server` has Docker and ufw, `cart` has Docker and is on bad Wi-Fi, and `bench` is part-time.
EDGEK_WIFI_MINUTES shortens the ten minutes, to no fewer than three.
"""

from __future__ import annotations

import json
import os
import re
import select
import socket
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import count, cycle, islice, permutations

import pytest

from edgek.host.install import sample
from tests.e2e.harness.links import BLACKOUTS_S
from tests.installed.harness import pod_paths
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.pod_paths import (
    RunningPod,
    assert_pods_talk,
    name_of,
    pod_paths_of,
    said,
)
from tests.support.network.routers import lossy_cable
from tests.support.polling import until, until_equal

MINUTES = int(os.environ.get("EDGEK_WIFI_MINUTES", "10"))
pytestmark = [pytest.mark.long, pytest.mark.timeout(60 * MINUTES + 900)]

ALARM = re.compile("cannot reach pods|lose large packets|no-path|loses-large-packets")
APART_S = 4  # Ages are rounded and arrive late, so two probes that are closer count as one.
GROUP, PORT = "239.255.0.1", 7400
ROBOTS = f"""
apiVersion: v1
kind: Namespace
metadata: {{name: lab, labels: {{edgek.dev/multicast: "true"}}}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: robot, namespace: lab}}
spec:
  selector: {{matchLabels: {{app: robot}}}}
  template:
    metadata: {{labels: {{app: robot}}}}
    spec:
      terminationGracePeriodSeconds: 0
      containers: [{{name: main, image: "{sample.IMAGE}"}}]
---
apiVersion: v1
kind: Pod
metadata: {{name: camera, namespace: lab, labels: {{app: camera}}}}
spec:
  nodeName: server
  terminationGracePeriodSeconds: 0
  containers: [{{name: main, image: "{sample.IMAGE}"}}]
"""
SHIELD = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: shield, namespace: lab}
spec: {podSelector: {matchLabels: {app: camera}}, policyTypes: [Ingress]}
"""
Site = tuple[Host, Host, Host]
_rounds = count()


@pytest.fixture(scope="module")
def site(boot) -> Site:
    """The firewalls get no more than the commands that edgek prints."""

    def installed(name: str) -> Host:
        host = boot(name, docker=name != "bench")
        if name == "server":
            host.run("ufw allow 22/tcp; ufw --force enable; systemctl restart docker")
        for grant in set(re.findall(r"run: sudo (edgek host \w+)", pod_paths.install(host))):
            host.run(grant)
        return host

    def follow(command: str) -> list[str]:
        done = server.attempt(command)
        steps = re.findall(r"sudo (ufw .*?)(?= &&|\. |$)", done.stdout + done.stderr, re.M)
        server.run("\n".join(steps))
        return steps

    with ThreadPoolExecutor() as pool:
        server, cart, bench = pool.map(installed, ("server", "cart", "bench"))
    follow("edgek token create")
    for host in (cart, bench):
        joined = said(host, "edgek join -", server.run("edgek token create"))
        assert f"Pods on {name_of(host)} reach pods on server." in joined
        assert not ALARM.search(joined), joined
    server.run("edgek label node bench edgek.dev/part-time=true")
    server.run("edgek apply -f -", pod_paths.WEB)
    until(lambda: not follow("edgek doctor"), "the doctor has no more steps", PATIENCE_S)
    assert "deny (incoming)" in server.run("ufw status verbose")
    for host in (server, cart):
        assert "-P FORWARD DROP" in host.run("systemctl is-active docker; iptables -S FORWARD")
    assert_pods_talk(server, cart, bench)
    server.settle()
    return server, cart, bench


def hearers(sender: str, pods: dict[str, RunningPod], address: str) -> Counter[str]:
    """Send one datagram with the default TTL of 1, and count who else gets it how often."""
    message, heard = f"{sender} {next(_rounds)}".encode(), Counter[str]()
    with ExitStack() as stack:
        names = {}
        for name, pod in pods.items():
            ear = stack.enter_context(pod.socket(socket.SOCK_DGRAM))
            ear.bind(("", PORT))
            membership = socket.inet_aton(GROUP) + socket.inet_aton("0.0.0.0")
            ear.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
            names[ear] = name
        mouth = stack.enter_context(pods[sender].socket(socket.SOCK_DGRAM))
        mouth.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
        mouth.sendto(message, (address, PORT))
        while ready := select.select(list(names), [], [], 0.5)[0]:
            heard.update(names[ear] for ear in ready if ear.recv(100) == message)
    del heard[sender]
    return heard


def test_multicast_passes_ufw_and_docker_and_stays_in_its_group(site):
    server = site[0]
    server.run("edgek apply -f -", ROBOTS)
    group = {f"robot on {name_of(it)}": RunningPod(it, "-n lab -l app=robot") for it in site}
    group["camera"] = RunningPod(server, "-n lab -l app=camera")
    outside = {f"web on {name_of(it)}": RunningPod(it) for it in site}

    def assert_heard(sender: str, *others: str) -> None:
        once = Counter(set(others) - {sender})
        for address in (GROUP, "255.255.255.255"):
            until_equal(lambda to=address: hearers(sender, group | outside, to), once, PATIENCE_S)

    for sender in group:
        assert_heard(sender, *group)
    for sender in outside:
        assert not hearers(sender, group | outside, GROUP)

    server.run("edgek apply -f -", SHIELD)
    robots = [name for name in group if name != "camera"]
    for sender in group:
        assert_heard(sender, *robots)
    assert "multicast" in said(server, "edgek why -n lab pod/camera")
    server.run("edgek delete -f -", SHIELD)
    assert_heard("robot on cart", *group)
    server.run("edgek delete namespace lab")


class Watch:
    """Fails at an alarm, and counts the probes that succeed between each two hosts."""

    def __init__(self) -> None:
        self.probes = Counter[tuple[str, str]]()
        self._began = time.monotonic()
        self._latest: dict[tuple[str, str], float] = {}

    def look(self, host: Host) -> None:
        status = json.dumps(host.status())
        assert not ALARM.search(status), status
        for peer, path in pod_paths_of(host).items():
            way = name_of(host), peer
            assert path["state"] in ("ok", "not-run", "retrying"), (way, path)
            probed_at = time.monotonic() - (path["ageSeconds"] or 0)
            if path["state"] == "ok" and probed_at > self._latest.get(way, self._began) + APART_S:
                self.probes[way] += 1
                self._latest[way] = probed_at

    def ask(self, host: Host, command: str) -> None:
        text = said(host, command)
        assert not ALARM.search(text), text


def test_there_is_no_false_alarm_in_ten_minutes(site):
    server, cart, bench = site
    watch, running = Watch(), list(site)
    questions = cycle(
        (
            (server, "edgek why node/cart"),
            (cart, "edgek members; edgek doctor"),
            (server, "edgek members; edgek doctor"),
            (bench, "edgek members; edgek doctor"),
            (cart, "edgek why node/server"),
        )
    )

    def one_minute(blackout_s: int) -> None:
        """A probe is asked for as the blackout begins, and others follow until the minute ends."""
        end = time.monotonic() + 60
        time.sleep(5)
        with lossy_cable(cart, 100):
            asking = pool.submit(watch.ask, *next(q for q in questions if q[0] is not bench))
            time.sleep(blackout_s)
        asking.result()
        while time.monotonic() < end - 10:
            watch.ask(*next(q for q in questions if q[0] in running))
            time.sleep(10)
        time.sleep(max(0, end - time.monotonic()))

    def switch_on() -> None:
        bench.boot()
        until(lambda: bench.find("nodes"), "the bench's agent", PATIENCE_S)
        running.append(bench)

    switch_off = cycle((bench.cut_power, bench.shut_down))
    with lossy_cable(cart, 20), ThreadPoolExecutor() as pool:
        for minute, blackout_s in enumerate(islice(cycle(BLACKOUTS_S), MINUTES)):
            work = [pool.submit(one_minute, blackout_s)]
            if bench not in running:
                assert "bench" not in pod_paths_of(server)
                work.append(pool.submit(switch_on))
            elif minute % 3 == 1 and minute + 1 < MINUTES:
                running.remove(bench)
                bench.sync()
                work.append(pool.submit(next(switch_off)))
            while not all(it.done() for it in work):
                for host in running:
                    watch.look(host)
                time.sleep(1)
            for it in work:
                it.result()
        assert "lossy link" in said(server, "edgek members")
    print(f"probes that succeeded: {dict(watch.probes)}")
    for way in permutations(map(name_of, site), 2):
        assert watch.probes[way] >= MINUTES // 3, watch.probes
    assert_pods_talk(*site)
    server.settle()
