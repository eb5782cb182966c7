"""Small applications as people run them on a shelf, each from its file in fixtures/apps: real
containers, real packets. Between them they use what a Pod and a Service can say."""

from __future__ import annotations

import json

import pytest

from tests.e2e.conftest import Node
from tests.e2e.harness.apps import APPS, fetch, running
from tests.support.polling import until_equal

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


def test_guestbook(node: Node) -> None:
    with running(node, "guestbook"):
        first = fetch(node, "guestbook", "/cgi-bin/page")
        assert first == "Welcome to the shelf, from $(POD)\nthe shelf: first!\n"
        fetch(node, "book", "/cgi-bin/entries", "-d", "ann: hello")
        port = node.json("get", "service", "guestbook")["spec"]["ports"][0]["nodePort"]
        url = f"http://{node.address}:{port}/cgi-bin/page"
        assert node.run("curl", "-sSf", "-m5", url).stdout.endswith("first!\nann: hello\n")


def test_greenhouse(node: Node) -> None:
    with running(node, "greenhouse"):
        reading = int(fetch(node, "greenhouse", "/now"))
        until_equal(lambda: int(fetch(node, "greenhouse", "/now")) > reading, True)
        assert fetch(node, "greenhouse", "/state") == "open\n"
        assert fetch(node, "greenhouse", "/memory") == "48\n"
        assert fetch(node, "greenhouse", "/about/cpu") == "500"
        assert 'bed="tomatoes"' in fetch(node, "greenhouse", "/about/labels")
        node.edgek("label", "pod", "greenhouse", "bed=peppers", "--overwrite")
        until_equal(lambda: 'bed="peppers"' in fetch(node, "greenhouse", "/about/labels"), True)
        mounts = node.edgek("exec", "greenhouse", "-c", "page", "--", "cat", "/proc/mounts")
        (memory,) = [line for line in mounts.splitlines() if " /readings " in line]
        assert memory.startswith("tmpfs ")
        assert "size=4096k" in memory


def test_vault(node: Node) -> None:
    def ask(pod: str) -> tuple[int, str]:
        url = "http://safe.vault/code"
        done = node.run(
            "edgek", "exec", pod, "--", "timeout", "3", "wget", "-qO-", url, check=False
        )
        return done.returncode, done.stdout

    with running(node, "vault"):
        assert ask("clerk") == (0, "31-41-59")
        assert ask("stranger")[0] != 0
        inside = ("exec", "-n", "vault", "safe", "--")
        assert node.edgek(*inside, "id").startswith("uid=1000(1000) gid=1000(1000)")
        assert node.run("edgek", *inside, "touch", "/x", check=False).returncode != 0
        status = node.edgek(*inside, "cat", "/proc/1/status")
        assert "CapBnd:\t0000000000000000" in status
        assert "NoNewPrivs:\t1" in status
        bold = {
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "bold", "namespace": "vault"},
            "spec": {"containers": [{"name": "c", "image": "localhost/edgek-hello:1"}]},
        }  # fmt: skip
        refused = node.run("edgek", "apply", "-f", "-", input=json.dumps(bold), check=False)
        assert refused.returncode != 0
        assert "restricted" in refused.stderr


def test_noticeboard(node: Node) -> None:
    with running(node, "noticeboard"):
        assert fetch(node, "noticeboard", "/notices/today") == "Soup at noon"
        assert fetch(node, "noticeboard", "/notices/door") == "1234"
        assert fetch(node, "noticeboard", "/notices/keeper") == "ann"
        board = node.json("get", "pod", "noticeboard")
        news = (APPS / "noticeboard.yaml").read_text().replace("Soup", "Stew").replace("oak", "ash")
        node.apply(news)
        until_equal(lambda: fetch(node, "noticeboard", "/notices/today"), "Stew at noon")
        assert fetch(node, "noticeboard", "/frame") == "oak"
        now = node.json("get", "pod", "noticeboard")
        assert now["status"]["containerStatuses"] == board["status"]["containerStatuses"]


def test_till(node: Node) -> None:
    with running(node, "till"):
        served = {fetch(node, "till") for _ in range(12)}
        assert len(served) == 1, "a customer stays at a till"
        vip = node.json("get", "service", "till")["spec"]["clusterIP"]
        load = node.start_load(f"http://{vip}/", rate=100, seconds=12)
        node.edgek("rollout", "restart", "deployment/till")
        node.edgek("rollout", "status", "deployment/till", "--timeout=90s")
        told = json.loads(load.communicate(timeout=120)[0])
        assert told["failed"] == 0, json.dumps(told)
        assert fetch(node, "till") not in served


def test_courier(node: Node) -> None:
    def phase(pod: str) -> str:
        return node.json("get", "pod", pod)["status"]["phase"]

    with running(node, "courier"):
        until_equal(lambda: phase("errand"), "Succeeded")
        done = node.json("get", "pod", "errand")["status"]["containerStatuses"][0]
        assert done["state"]["terminated"]["message"] == "porter"
        # the porter may not have opened when the errand first knocked
        assert node.edgek("logs", "errand").splitlines()[-1] == "porter"
        until_equal(lambda: phase("dawdler"), "Failed")
        assert node.json("get", "pod", "dawdler")["status"]["reason"] == "DeadlineExceeded"
        eyes = ("exec", "porter", "-c", "eyes", "--")
        assert "httpd" in node.edgek(*eyes, "ps")
        assert "192.0.2.9\told-printer\told-printer.attic" in node.edgek(*eyes, "cat", "/etc/hosts")
        assert "ndots:3" in node.edgek(*eyes, "cat", "/etc/resolv.conf")


def test_doorbell(node: Node) -> None:
    with running(node, "doorbell"):
        expected = f"doorbell {node.name}\n"
        for port in (8099, 30099):
            url = f"http://{node.address}:{port}/"
            assert node.run("curl", "-sSf", "-m5", url).stdout == expected
        url = "http://ringer.default.svc.cluster.local:8080/"
        assert node.run("curl", "-sSf", "-m5", url).stdout == expected


def test_lighthouse(node: Node) -> None:
    def addresses(name: str, rtype: str) -> set[str]:
        """What a pod is told."""
        asked = ("nslookup", f"-type={rtype}", f"{name}.default.svc.cluster.local")
        lines = node.edgek("exec", "boat", "--", *asked).splitlines()
        answer = lines[lines.index("") :]  # before it: who was asked
        return {line.split()[-1] for line in answer if line.startswith("Address")}

    with running(node, "lighthouse"):
        four, six = node.json("get", "service", "lighthouse")["spec"]["clusterIPs"]
        assert (addresses("lighthouse", "A"), addresses("lighthouse", "AAAA")) == ({four}, {six})
        seen_at = fetch(node, "lighthouse", "/at").strip().split(",")
        for url in (f"http://[{six}]/at", f"http://[{seen_at[1]}]:8080/at"):
            told = node.edgek("exec", "boat", "--", "timeout", "5", "wget", "-qO-", url)
            assert told.strip().split(",") == seen_at
        assert [":" in ip for ip in seen_at] == [False, True]
        for name in ("buoys", "keeper.buoys"):
            assert [*addresses(name, "A"), *addresses(name, "AAAA")] == seen_at
        hosts = node.edgek("exec", "lighthouse", "--", "cat", "/etc/hosts")
        assert all(f"\n{ip}\tkeeper.buoys.default.svc.cluster.local" in hosts for ip in seen_at)


def test_replication_controller(node: Node) -> None:
    def pods() -> set[str]:
        items = node.json("get", "pods", "-l", "app=counter")["items"]
        return {pod["metadata"]["name"] for pod in items}

    def budget() -> tuple[int, int]:
        status = node.json("get", "pdb", "counter")["status"]
        return status["expectedPods"], status["disruptionsAllowed"]

    with running(node, "counter"):
        head, row = (line.split() for line in node.edgek("get", "rc").splitlines())
        assert head == ["NAME", "DESIRED", "CURRENT", "READY", "AGE"]
        assert row[:4] == ["counter", "2", "2", "2"]
        until_equal(lambda: node.edgek("logs", "rc/counter").count("counting"), 2)
        lost, kept = pods()
        node.edgek("delete", "pod", lost)
        node.settled()
        (replacement,) = pods() - {kept}
        assert replacement != lost
        node.edgek("scale", "rc/counter", "--replicas=3")
        node.settled()
        assert len(pods()) == 3
        until_equal(budget, (3, 1))
        assert "3 Running" in node.edgek("describe", "rc", "counter")
    until_equal(pods, set())
