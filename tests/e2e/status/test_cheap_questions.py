"""The harness's cheaper ways to ask a host give the answers of a new `edgek` process."""

import json
import subprocess
from collections.abc import Iterator

import pytest

from tests.e2e.conftest import Node
from tests.support import agent_socket, forked_cli


@pytest.fixture(scope="module")
def host(node: Node) -> Iterator[Node]:
    node.edgek("create", "namespace", "asked")
    for name in ("one", "two"):
        node.edgek("create", "configmap", name, "-n", "asked", f"--from-literal=name={name}")
    node.edgek("label", "configmap/one", "-n", "asked", "asked=yes")
    yield node
    node.edgek("delete", "namespace", "asked")


@pytest.mark.parametrize(
    "words",
    [
        "cm/one -n asked",
        "-n asked configmaps two one",
        "configmaps,pvc -A -l asked=yes",
        "configmap -n asked --field-selector metadata.name=two",
    ],
)
def test_the_socket_gives_what_get_prints(host: Node, words: str) -> None:
    printed = host.edgek("get", *words.split(), "-o", "json")
    assert agent_socket.get(host.socket, *words.split()) == json.loads(printed)


def test_a_missing_object_fails_with_the_agents_log(host: Node) -> None:
    with pytest.raises(AssertionError, match=r"(?s)not found.*--- agent log"):
        host.json("get", "configmap/three")


@pytest.mark.parametrize("words", ["get cm -n asked -o name", "why cm/three", "status --wrong"])
def test_a_fork_answers_as_a_new_process_does(host: Node, words: str) -> None:
    new = host.run("edgek", *words.split(), check=False)
    fork = forked_cli.run(words.split(), host.netns, host.variables, 60)
    assert (fork.returncode, fork.stdout, fork.stderr) == (new.returncode, new.stdout, new.stderr)


def test_a_fork_that_does_not_end_times_out(host: Node) -> None:
    with pytest.raises(subprocess.TimeoutExpired):
        forked_cli.run(["get", "configmaps", "--watch"], host.netns, host.variables, 0.5)


def test_changes_and_commands_under_another_clock_are_not_forked(monkeypatch) -> None:
    assert forked_cli.can_run(["volume", "trash"])
    assert not forked_cli.can_run(["volume", "move", "data", "node2"])
    monkeypatch.setenv("TEST_CLOCK_FILE", "shift")
    assert not forked_cli.can_run(["volume", "trash"])
