"""Three equal hosts: what one takes in all show, and what one loses the others make good."""

from __future__ import annotations

import base64
import json
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from urllib.parse import urlencode

import pytest
import yaml

from edgek.cluster.security import api_certificates, authority
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.three_hosts import (
    FAILOVER_S,
    HELLO,
    Trio,
    answers,
    config,
    containers,
    data,
    everywhere,
    members,
    pods,
    ready,
)
from tests.support.clients import PROMETHEUS, needs
from tests.support.network.laptop import EDGEK, KUBECTL, Laptop, plugged_into
from tests.support.paths import ROOT
from tests.support.polling import until

NAME = "many"
GUESTBOOK = str(ROOT / "fixtures" / "apps" / "guestbook.yaml")
pytestmark = pytest.mark.timeout(420)


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    with hosts(3, NAME) as nodes:
        yield nodes


@pytest.fixture
def hello(three: Trio) -> Iterator[Trio]:
    """Two replicas and their Service, applied on the first host."""
    first = three[0]
    first.apply(HELLO)
    first.settled()
    yield three
    first.edgek("delete", "deployment,service", "hello")
    everywhere(three, lambda n: not pods(n))


def test_all_are_members_and_all_say_so(three: Trio) -> None:
    names = {n.name for n in three}
    everywhere(three, lambda n: members(n) == dict.fromkeys(names, "alive"))
    everywhere(three, lambda n: len(n.json("get", "nodes")["items"]) == 3)


def test_what_is_applied_on_one_is_read_and_answered_on_all(hello: Trio) -> None:
    everywhere(hello, lambda n: len(ready(n)) == 2)
    assert len(set(ready(hello[0]).values())) == 2, "two replicas are spread over two hosts"
    for node in hello:
        until(lambda node=node: len(answers(node)) == 2, f"both answer through {node.name}")
    third = hello[2]
    third.edgek("scale", "deployment", "hello", "--replicas=3")
    everywhere(hello, lambda n: set(ready(n).values()) == {m.name for m in hello})
    name = third.run("curl", "-sS", "-m5", "http://hello.default.svc.cluster.local/").stdout
    assert name.split()[1] in {n.name for n in hello}


def test_logs_and_exec_reach_a_pod_of_another_host(hello: Trio) -> None:
    pod, where = next((p, n) for p, n in ready(hello[0]).items())
    other = next(n for n in hello if n.name != where)
    assert "listening" in other.edgek("logs", pod)
    assert other.edgek("exec", pod, "--", "hostname").strip() == pod


def test_ports_and_files_of_a_pod_of_another_host(hello: Trio, tmp_path: Path) -> None:
    pod, where = next((p, n) for p, n in ready(hello[0]).items())
    other = next(n for n in hello if n.name != where)
    argv = [*other.prefix, "edgek", "port-forward", pod, ":http", "--address", "127.0.0.1"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE, text=True) as forward:
        try:
            assert forward.stdout is not None
            port = forward.stdout.readline().partition(" -> ")[0].rpartition(":")[2]
            assert pod in other.run("curl", "-s", "-m", "20", f"http://127.0.0.1:{port}/").stdout
        finally:
            forward.terminate()
    file = tmp_path / "some"
    file.write_bytes(bytes(range(256)) * 2000)
    other.edgek("cp", str(file), f"{pod}:/tmp/some")
    other.edgek("cp", f"{pod}:/tmp/some", str(tmp_path / "back"))
    assert (tmp_path / "back").read_bytes() == file.read_bytes()


@needs("prometheus")
@pytest.mark.long
def test_prometheus_in_a_pod_has_every_target_up(three: Trio) -> None:
    first = three[0]
    manifest = (ROOT / "fixtures" / "prometheus" / "prometheus.yaml").read_text()

    def values(query: str, label: str) -> dict[str, float]:
        url = "http://127.0.0.1:9090/api/v1/query?" + urlencode({"query": query})
        argv = ("exec", "-n", "monitoring", "prometheus", "--", "wget", "-qO-", url)
        done = first.run("edgek", *argv, check=False)
        found = [] if done.returncode else json.loads(done.stdout)["data"]["result"]
        return {series["metric"][label]: float(series["value"][1]) for series in found}

    with tempfile.TemporaryDirectory(dir="/var/tmp") as tools:
        Path(tools).chmod(0o755)
        shutil.copy(PROMETHEUS, tools)
        try:
            first.apply(manifest.replace("/opt/prometheus", tools))
            jobs = dict.fromkeys(re.findall(r"job_name: (\S+)", manifest), 3)
            until(lambda: values("sum by (job) (up)", "job") == jobs, "three targets each", 180)
            for name, selector in (
                ("container_cpu_usage_seconds_total", 'image!="", pod=~"exporter-.*"'),
                ("container_memory_working_set_bytes", 'container="web", pod=~"exporter-.*"'),
                ("container_network_transmit_bytes_total", 'pod=~"exporter-.*"'),
                ("machine_memory_bytes", ""),
            ):
                query = f'count by (instance) ({name}{{job=~"cadvisor.*", {selector}}})'
                both_jobs = {node.name: 2 for node in three}
                until(lambda q=query, n=both_jobs: values(q, "instance") == n, name)
        finally:
            first.edgek("delete", "-f", "-", "--ignore-not-found", "--timeout=90s", input=manifest)
            everywhere(three, lambda n: "monitoring" not in n.edgek("get", "namespaces"))


@pytest.fixture
def laptop(three: Trio, tmp_path: Path) -> Iterator[Laptop]:
    """A machine outside the cluster that has the kubeconfig of the administrator alice."""
    if KUBECTL is None:
        pytest.skip("kubectl is not installed")
    everywhere(three, lambda n: len(n.json("get", "nodes")["items"]) == 3)
    with plugged_into(NAME, tmp_path) as made:
        try:
            add_user(made, three, "alice", "admin")
            yield made
        finally:
            for user in three[0].json("user", "list")["users"]:
                three[0].edgek("user", "revoke", user["name"])
            three[0].edgek("delete", "-f", GUESTBOOK, "--ignore-not-found")
            everywhere(three, lambda n: not n.json("user", "list")["users"])


def add_user(laptop: Laptop, nodes: Trio, name: str, role: str) -> None:
    laptop.keep(name, nodes[0].edgek("user", "create", name, f"--role={role}"))
    everywhere(nodes, lambda n: not complaint(laptop, name, n, "get", "pods"))


def complaint(laptop: Laptop, user: str, node: Node, *argv: str, program: str = "kubectl") -> str:
    """The error of a command, or "" if it succeeds."""
    done = laptop.run(program, *laptop.options(user, node.name), *argv, check=False)
    return done.stderr if done.returncode else ""


@pytest.mark.long
def test_the_guestbook_is_run_from_a_laptop_through_each_node(three: Trio, laptop: Laptop) -> None:
    for node in three:
        run_the_guestbook(laptop, node)
        everywhere(three, lambda n: not n.json("get", "pods,deployments,services")["items"])


def run_the_guestbook(laptop: Laptop, node: Node) -> None:
    command = ("kubectl", *laptop.options("alice", node.name))

    def kubectl(*argv: str) -> str:
        return laptop.run(*command, *argv).stdout

    def rolled_out() -> str:
        """The name of a pod, on another node if there is one."""
        kubectl("rollout", "status", "deployment/guestbook", "--timeout=120s")
        items = json.loads(kubectl("get", "pods", "-l", "app=guestbook", "-o", "json"))["items"]
        live = [pod for pod in items if "deletionTimestamp" not in pod["metadata"]]
        assert len(live) == 3
        return min(live, key=lambda pod: pod["spec"]["nodeName"] == node.name)["metadata"]["name"]

    title = ("sh", "-c", "echo $TITLE")
    kubectl("apply", "-f", GUESTBOOK)
    watching = ("get", "deployment/guestbook", "--watch", "--output-watch-events", "--no-headers")
    with laptop.start(*command, *watching) as watch:
        assert watch.stdout.readline().startswith("ADDED")
        kubectl("scale", "deployment/guestbook", "--replicas=3")
        rolled_out()
        kubectl("set", "env", "deployment/guestbook", "TITLE=Second edition")
        assert kubectl("exec", rolled_out(), "--", *title) == "Second edition\n"
        kubectl("rollout", "undo", "deployment/guestbook")
        pod = rolled_out()
        assert kubectl("exec", pod, "--", *title).startswith("Welcome")
        with laptop.start(*command, "port-forward", pod, "8080") as forward:
            assert forward.stdout.readline().startswith("Forwarding from")
            page = laptop.run("curl", "-sSf", "-m30", "http://127.0.0.1:8080/cgi-bin/page").stdout
            assert page.endswith("the shelf: first!\n")
        image = "--image=localhost/edgek-hello:1"
        kubectl("debug", pod, image, "--profile=baseline", "-c", "probe", "--", "hostname")
        logs = (*command, "logs", pod, "-c", "probe")
        until(lambda: laptop.run(*logs, check=False).stdout == f"{pod}\n", "the debugger's output")
        own = laptop.run(EDGEK, *command[1:], "exec", pod, "-c", "page", "--", "hostname")
        assert own.stdout == f"{pod}\n"
        kubectl("delete", "-f", GUESTBOOK)
        assert any(line.startswith("DELETED") for line in watch.stdout)


@pytest.mark.long
def test_every_node_refuses_bad_credentials_and_a_viewer(hello: Trio, laptop: Laptop) -> None:
    first, pod = hello[0], next(iter(pods(hello[0])))
    for name in ("viewer", "expired"):
        add_user(laptop, hello, name, "view")
    past = '{"spec": {"expires": "2020-01-01T00:00:00Z"}}'
    first.edgek("patch", "user", "expired", "--type=merge", "-p", past)
    foreign = yaml.safe_load((laptop.home / "alice").read_text().replace("alice@", "foreign@"))
    key, public = api_certificates.make_key()
    certificate = api_certificates.for_user(authority.make("other"), "alice", public)
    foreign["users"][0]["user"] = {
        "client-certificate-data": base64.b64encode(certificate).decode(),
        "client-key-data": base64.b64encode(key).decode(),
    }
    laptop.keep("foreign", yaml.safe_dump(foreign))
    raw = ("get", "--raw", "/api/v1/pods")
    everywhere(hello, lambda n: "expired at 2020" in complaint(laptop, "expired", n, *raw))
    for node in hello:
        assert "unknown certificate authority" in complaint(laptop, "foreign", node, *raw)
        for argv in (("get", "secrets"), ("exec", pod, "--", "true")):
            assert "forbidden" in complaint(laptop, "viewer", node, *argv)
        for argv in (
            ("volume", "ls", "data"),
            ("token", "create"),
            ("token", "list"),
            ("user", "create", "eve", "--role=admin"),
        ):
            assert "forbidden" in complaint(laptop, "viewer", node, *argv, program=EDGEK)
    with ExitStack() as stack:
        watch = ("get", "--raw", "/api/v1/pods?watch=true")
        commands = (("kubectl", *laptop.options("viewer", n.name), *watch) for n in hello)
        watches = [stack.enter_context(laptop.start(*command)) for command in commands]
        assert all("ADDED" in process.stdout.readline() for process in watches)
        first.edgek("user", "revoke", "viewer")
        for process in watches:
            process.communicate(timeout=FAILOVER_S)
    for node in hello:
        assert "revoked" in complaint(laptop, "viewer", node, *raw)


def test_a_killed_host_is_replaced_and_its_return_restarts_nothing(hello: Trio) -> None:
    first, second, third = hello
    everywhere(hello, lambda n: len(ready(n)) == 2)
    victim = next(n for n in (second, third) if n.name in ready(first).values())
    others = tuple(n for n in hello if n is not victim)
    kept = {p: c for p, c in containers(first).items() if ready(first).get(p) != victim.name}
    cluster("kill", victim.name, name=NAME)
    for node in others:
        until(
            lambda node=node: victim.name not in answers(node), f"{node.name} sends nothing there"
        )
        until(lambda node=node: len([w for w in ready(node).values() if w != victim.name]) == 2,
              f"full strength as {node.name} sees it")  # fmt: skip
    assert kept.items() <= containers(first).items(), "the others' pods were left alone"
    cluster("restart", victim.name, name=NAME)
    everywhere(hello, lambda n: len(pods(n)) == 2 and len(ready(n)) == 2)
    everywhere(hello, lambda n: set(members(n).values()) == {"alive"})
    for node in hello:
        node.settled()
    for name, container in containers(first).items():
        assert kept.get(name, container) == container, "no healthy pod was restarted"


@pytest.mark.long
def test_both_sides_of_a_partition_work_on_and_meet_again(hello: Trio) -> None:
    first, _, third = hello
    first.edgek("scale", "deployment", "hello", "--replicas=3")
    everywhere(hello, lambda n: len(ready(n)) == 3)
    cluster("cut", third.name, name=NAME)
    until(lambda: members(third)[first.name] == "dead", "the lone side knows")
    until(lambda: members(first)[third.name] == "dead", "the other side knows")
    first.apply(config("a", "first"))
    third.apply(config("b", "third"))
    first.apply(config("both", "first"))
    third.apply(config("both", "third"))
    until(lambda: third.name in answers(third), "the lone side still answers")
    cluster("mend", name=NAME)
    everywhere(hello, lambda n: set(members(n).values()) == {"alive"})
    everywhere(hello, lambda n: data(n, "a") == "first" and data(n, "b") == "third")
    until(lambda: len({data(n, "both") for n in hello}) == 1, "one value everywhere")
    everywhere(hello, lambda n: "both" in n.edgek("conflicts"))
    everywhere(hello, lambda n: len(ready(n)) == 3 and len(pods(n)) == 3)
    first.edgek("delete", "configmap", "a", "b", "both")


@pytest.mark.long
def test_everything_restarted_at_once_comes_back_as_it_was(hello: Trio) -> None:
    everywhere(hello, lambda n: len(ready(n)) == 2)
    before = set(pods(hello[0]))
    for node in hello:
        cluster("kill", node.name, name=NAME)
    for node in hello:
        cluster("restart", node.name, name=NAME)
    everywhere(hello, lambda n: set(members(n).values()) == {"alive"} and len(ready(n)) == 2)
    for node in hello:
        node.settled()
    assert set(pods(hello[0])) == before
