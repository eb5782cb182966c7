"""A long wait for pods says what it waits for."""

from types import SimpleNamespace

import pytest

from edgek.cli.objects import ending
from edgek.client.failure import Failure
from edgek.client.watching import Deadline
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.projects.membership import SERVICE
from edgek.projects.project import Project
from edgek.status.reports.project_reports import activity
from tests.support.benches.replicated_claims import running

POD = {"metadata": {"name": "db-1"}, "spec": {"nodeName": "attic"}}


@pytest.mark.parametrize(("silence_s", "lines"), [(-1, 1), (60, 0)])
def test_a_long_wait_names_the_pod_and_its_host_once(monkeypatch, capsys, silence_s, lines):
    monkeypatch.setattr(ending, "SILENCE_S", silence_s)
    monkeypatch.setattr(ending, "until", lambda *_: False)
    monkeypatch.setattr(ending, "unreachable_hosts", lambda *_: [])
    answers = iter([[POD], [POD], [POD], []])
    ending.wait_for_pods(None, "shop", lambda: next(answers), Deadline(0))
    assert capsys.readouterr().err.count("waiting for pod/db-1 to stop on node attic") == lines


def test_a_stopped_agent_is_warned_of_before_its_host_counts_as_unreachable(capsys):
    bench = running()
    bench.cache.present(NodeLiveness(restarting=frozenset({"n2", "n3"})))
    client = SimpleNamespace(get=lambda _: activity(Project("default", bench.snapshot)))
    assert ending.warn_of_silent_hosts(client, "default", "shop") == []
    (line,) = capsys.readouterr().err.splitlines()
    assert "the agent of n2 is stopped" in line


def test_a_service_on_an_unreachable_host_is_named_as_in_its_file(monkeypatch):
    monkeypatch.setattr(ending, "until", lambda *_: False)
    monkeypatch.setattr(ending, "unreachable_hosts", lambda *_: ["attic"])
    pod = POD | {"metadata": {"name": "db-1", "labels": {SERVICE: "db"}}}
    with pytest.raises(Failure, match="service db may still be running: host attic is unreachable"):
        ending.wait_for_pods(None, "shop", lambda: [pod], Deadline(0))
