"""An edit, a crash, a drain and a lost host leave their Events on real hosts."""

from collections.abc import Iterator

import pytest

from edgek.api import event_facts as ef
from tests.e2e.conftest import Node, cluster, hosts
from tests.e2e.harness.three_hosts import APP, FAILOVER_S, Trio, all_alive, ready
from tests.support.polling import until

NAME = "changes"
pytestmark = [pytest.mark.long, pytest.mark.timeout(420)]

CRASHES = """
apiVersion: v1
kind: Pod
metadata: {name: crashes}
spec:
  nodeName: node1  # The power cut of node3 would lose a log that it has only just kept.
  restartPolicy: Never
  containers:
    - name: app
      image: localhost/edgek-hello:1
      command: [sh, -c, "echo printed-$((6*7)); exit 28"]
      terminationMessagePolicy: FallbackToLogsOnError
"""


@pytest.fixture(scope="module")
def three() -> Iterator[Trio]:
    with hosts(3, NAME) as nodes:
        all_alive(nodes)
        yield nodes


def await_event(node: Node, reason: str, facts: dict[str, str] | None = None) -> None:
    def is_there() -> bool:
        return any(
            (facts or {}).items() <= event["metadata"].get("annotations", {}).items()
            for event in node.json("get", "events")["items"]
            if event["reason"] == reason
        )

    until(is_there, f"an Event {reason} with {facts}", FAILOVER_S)


def test_each_change_leaves_its_event(three: Trio) -> None:
    first, second, third = three
    first.apply(f"{APP}---{CRASHES}")
    await_event(first, ef.CHANGED, {ef.ACTION: ef.CREATED, ef.VIA: ef.API})
    await_event(first, ef.EXITED, {ef.EXIT_CODE: "28", ef.CONTAINER: "app"})
    events = first.json("get", "events")["items"]
    assert "printed-42" not in str([event for event in events if event["reason"] == ef.EXITED])
    first.edgek("delete", "pod", "crashes")
    until(lambda: len(set(ready(first).values())) == 3, "each host runs a pod", FAILOVER_S)

    first.edgek("drain", second.name)
    await_event(first, ef.DRAINING)
    await_event(first, ef.MOVED, {ef.FROM_HOST: second.name, ef.CAUSE: ef.DRAIN})
    await_event(first, ef.DRAINED)
    first.edgek("uncordon", second.name)

    cluster("kill", third.name, name=NAME)
    await_event(first, ef.HOST_GONE, {ef.CAUSE: ef.SILENT})
    await_event(first, ef.MOVED, {ef.FROM_HOST: third.name, ef.CAUSE: ef.SILENT})
    cluster("restart", third.name, name=NAME)
    await_event(first, ef.HOST_BACK)
    await_event(third, ef.AGENT_STARTED, {ef.CLEAN: ef.FALSE})  # Light hosts share one boot.
    print(first.edgek("events"))

    print(story := second.edgek("status", "--since", "1h"))
    parts = (
        "Pod default/crashes (container app) exited with code 28",
        f"default/hello moved from {second.name} to",
        "The host went silent",
        f"default/hello moved from {third.name} to",
        "The host is back, after a restart of its agent",
    )
    places = [story.index(part) for part in parts]
    assert places == sorted(places)
    assert story.count("The host went silent") == 1
    print(second.edgek("why", "deploy/hello", "--since", "1h"))
    print(crash := second.edgek("why", "pod/crashes", "--since", "1h"))
    assert "It does not exist now" in crash
    assert "printed-42" in second.edgek(
        *crash.partition("Next: edgek")[2].partition("#")[0].split()
    )
    assert "Started container" in first.edgek("events", "--for", "deploy/hello")
