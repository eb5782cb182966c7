"""The tours of the README and the guides, read from their pages and typed as printed."""

from __future__ import annotations

import json
import re
import shutil

import pytest

from tests.installed.harness import cache, differences, environments, seven_steps
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.reader import follow, on_a_terminal, type_in
from tests.installed.harness.tours import (
    BEYOND_KUBERNETES,
    CLUSTER,
    ONE_HOST,
    OVERLAYS,
    PROJECT,
    QUICKSTART,
    README,
    THREE_WAYS,
    TOURS,
    TWO_HOSTS,
    WHEEL,
    Step,
    tours,
)
from tests.support.objects.storagekit import claim_yaml, manifest, pod_spec
from tests.support.paths import ROOT
from tests.support.polling import until


def ready(host: Host, edgek: str = "edgek") -> list[dict]:
    """The sample's pods that are ready and are not being deleted."""
    pods = json.loads(host.run(f"{edgek} get pods -l app=hello -o json"))["items"]
    return [
        pod
        for pod in pods
        if "deletionTimestamp" not in pod["metadata"]
        and any(status["ready"] for status in pod["status"].get("containerStatuses", ()))
    ]


def test_every_tour_has_a_test():
    # A guide may also show the output of commands outside its tours. The README may not.
    assert {tour for tour in tours() if tour in TOURS or tour[0] == README} == TOURS


def test_the_manual_begins_with_the_commands_of_the_readme():
    assert tours()[WHEEL[0], "From a checkout"] == tours()[QUICKSTART]


def test_the_first_screen_has_the_commands_that_run_and_test_a_clone():
    screen = "\n".join(README.read_text().splitlines()[:24])
    programs = re.findall(r"^```\w+\n(?:\$ )?(\S+)", screen, re.M)
    assert programs == ["scripts/quickstart", "scripts/test"]


def test_the_overlay_that_is_printed_is_the_one_that_is_run():
    overlay = (ROOT / "fixtures/overlay/prod/overlay.yaml").read_text()
    assert f"```yaml\n{overlay}```" in OVERLAYS[0].read_text()


@pytest.fixture(scope="module")
def first(boot) -> Host:
    """A host without a checkout, installed as the manual says."""
    host = boot("first")
    host.add_wheel()
    host.run("cp /opt/wheels/edgek-*.whl .")
    for step in tours()[WHEEL]:
        follow(host, step)
    return host


def test_a_light_host_differs_only_as_the_manual_says(first):
    found = differences.unlisted(first)
    assert not found, json.dumps(found, indent=1)


def test_the_tour_of_a_project(first):
    # A rig's /root is on an overlay, whose ids few kernels can map for a grant.
    first.run("useradd -m -s /bin/bash -G edgek pi; chmod 700 /home/pi")
    first.run("echo 'pi ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/pi")
    (start,) = seven_steps.steps(seven_steps.START)
    try:
        on_a_terminal(first, Step("", start.command.replace("sudo ", "")))  # pi is in the group.
        assert seven_steps.page(first) == seven_steps.NOTES
        for step in tours()[PROJECT]:
            on_a_terminal(first, step)
    finally:
        first.run("edgek delete namespace notes --ignore-not-found")


@pytest.mark.long
def test_ten_minutes(first):
    first.run("echo \"export EDITOR='sed -i s/8Mi/9Mi/'\" >> ~/.session")
    # What a reader waits to see before the next line, by a word of the line that causes it.
    replicas = {"scale": 4, "sudo cp": 2, "sudo sed": 3, "sudo rm": 0, "edgek apply": 2}
    for step in tours()[ONE_HOST]:
        if "port-forward" in step.command:  # it runs until it is interrupted
            url = re.search(r"http://[\w:]+", step.line)[0]
            curl = f"curl -fsS --retry 30 --retry-delay 1 --retry-connrefused {url}"
            script = f"{step.command} > /dev/null 2>&1 & trap 'kill $!' EXIT; {curl}"
            assert first.run(script).startswith("hello-")
        elif "bad.yaml" in step.command and step.shown:
            done = type_in(first, step.line)
            assert done.returncode == 1
            assert (done.stdout + done.stderr).splitlines() == step.shown
        elif "edgek plan" in step.command:  # like diff, it exits with 1 if something would change
            done = type_in(first, step.line)
            assert (done.returncode, done.stderr) == (1, "")
            assert "deployment.apps/hello" in done.stdout
        else:
            output = follow(first, step)
            if "http://" in step.command:
                assert re.fullmatch(r"hello-\S+ first\n", output)
        if "edgek edit" in step.command:
            assert "9Mi" in first.run("edgek get deployment hello -o yaml")
        for words, count in replicas.items():
            if words in step.command:
                until(
                    lambda n=count: len(ready(first)) == n, f"{count} pods: {step.line}", PATIENCE_S
                )
    first.settle()


def without_ages(table: list[str]) -> list[list[str]]:
    return [re.sub(r" (\d+[smh])+ ", " AGE ", row).split() for row in table]


@pytest.mark.long
def test_a_second_machine(first, boot):
    hosts = {"first": first, "second": boot("second")}
    environments.install(hosts["second"])
    printed = token = ""
    for step in tours()[TWO_HOSTS]:
        output = follow(hosts[step.prompt], Step("", step.line.replace(printed, token)))
        if "token create" in step.command:
            (printed,), token = step.shown, output.strip()
            assert token.startswith(printed.partition("_")[0])
        elif step.shown:
            assert without_ages(output.splitlines()) == without_ages(step.shown)
    assert_shares_the_sample(hosts["second"])


@pytest.fixture(scope="module")
def third(first, boot) -> Host:
    third = boot("third")
    environments.install(third, "--join -", first.run("edgek token create"))
    return third


@pytest.mark.long
def test_install_joins_in_one_command(third):
    assert re.search(r"^first +alive", third.run("edgek members"), re.M)
    assert_shares_the_sample(third)


@pytest.mark.long
def test_a_shutdown_by_systemd_leaves_a_final_replica(first, third):
    def rows() -> str:
        return first.attempt("edgek volume cat notes:rows").stdout

    hello = first.get("deployment hello")["spec"]["template"]["spec"]["containers"][0]
    script = "trap 'echo end >> /d/rows; exit' TERM; echo start >> /d/rows; sleep 9999 & wait"
    spec = pod_spec("notes", nodeName="third")
    spec["containers"][0] |= {"image": hello["image"], "command": ["sh", "-c", script]}
    spec["containers"][0]["volumeMounts"] = [{"name": "notes", "mountPath": "/d"}]
    copied = {"claimName": "notes", "nodeName": "first", "interval": "1h"}
    replica = manifest("VolumeReplica", "notes", "edgek.dev/v1", spec=copied)
    docs = claim_yaml("notes", size="10Mi"), manifest("Pod", "notes", spec=spec), replica
    first.run("edgek apply -f -", "---\n".join(docs))
    until(lambda: rows() == "start\n", "the pod runs", PATIENCE_S)
    until(lambda: first.get("vr notes").get("status", {}).get("copy"), "the first pass", PATIENCE_S)
    third.attempt("systemctl poweroff")
    until(
        lambda: "the copy is final" in first.attempt("edgek why vr/notes").stdout,
        "it is off",
        PATIENCE_S,
    )
    assert "Nothing is lost" in first.run("edgek volume recover notes --from replica")
    until(lambda: rows().startswith("start\nend\n"), "the last write is in the claim", PATIENCE_S)


def assert_shares_the_sample(host: Host) -> None:
    until(lambda: host.find("service hello"), "the Service", PATIENCE_S)
    curl = f"curl -fsS -m 5 http://{host.service_address('hello')}/"
    until(
        lambda: host.attempt(curl).stdout.endswith(" first\n"), "an answer from first", PATIENCE_S
    )


@pytest.fixture(scope="module")
def checkout(boot) -> Host:
    host = boot("checkout")
    host.copy_working_tree("/srv/edgek")
    for step in tours()[QUICKSTART]:
        follow(host, step, "/srv/edgek")
    return host


@pytest.mark.long
def test_the_three_ways(checkout):
    restarting, scaling, listing, dropping = tours()[THREE_WAYS]
    before = [pod["status"]["containerStatuses"][0]["containerID"] for pod in ready(checkout)]
    follow(checkout, restarting)
    follow(checkout, scaling)
    assert "hello-" in follow(checkout, listing)
    until(lambda: len(ready(checkout)) == 3, "a third pod", PATIENCE_S)
    assert [each in json.dumps(ready(checkout)) for each in before] == [True, True]
    follow(checkout, dropping)
    until(lambda: len(ready(checkout)) == 2, "the number of pods that the file has", PATIENCE_S)


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("redis-server"), reason="needs redis-server for the image")
def test_what_kubernetes_lacks(checkout):
    shutil.copyfile(cache.redis(), checkout.path("/srv/redis.tar"))
    checkout.run("edgek image import /srv/redis.tar")
    for step in tours()[BEYOND_KUBERNETES]:
        done = type_in(checkout, step.line, "/srv/edgek")
        said = done.stdout + done.stderr
        assert bool(done.returncode) == bool(step.shown), said  # Only failures are shown.
        for line in step.shown:
            assert re.search(".*".join(map(re.escape, line.split("…"))), said), said
        if "--since" in step.command:
            assert re.search(r"root (changed|rolled back) .*hello", said), said
        if "ten workers start" in step.line:
            until(
                lambda: checkout.get("deploy workers")["spec"]["replicas"] == 10, "ten", PATIENCE_S
            )
    assert "appendonly" in said
    checkout.run("edgek delete -f /srv/edgek/fixtures/apps/workers.yaml")
    checkout.settle()


@pytest.mark.long
def test_overlays(checkout):
    for step in tours()[OVERLAYS]:
        follow(checkout, step, "/srv/edgek")
    checkout.settle()
    assert checkout.get("deployment web -n shop")["status"]["readyReplicas"] == 3


@pytest.mark.long
def test_three_hosts_on_one_machine(checkout):
    node3 = "/srv/edgek/scripts/cluster exec node3 edgek"

    def seen(node: str) -> str:
        return re.search(rf"^{node} +(\w+)", checkout.run(f"{node3} members"), re.M)[1]

    def replaced() -> bool:
        nodes = [pod["spec"]["nodeName"] for pod in ready(checkout, node3)]
        return len([node for node in nodes if node != "node2"]) == 2

    effects = {
        "kill node2": lambda: seen("node2") == "dead" and replaced(),
        "restart node2": lambda: seen("node2") == "alive",
        "cut node3": lambda: seen("node1") == "dead",
        "mend": lambda: seen("node1") == "alive",
        "down": lambda: "ek-lab" not in checkout.run("ip netns"),
    }
    for step in tours()[CLUSTER]:
        follow(checkout, step, "/srv/edgek")
        if effect := effects.pop(step.command.partition("scripts/cluster ")[2], None):
            until(effect, step.line, PATIENCE_S)
    assert not effects
