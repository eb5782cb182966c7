"""A long wait for pods says what it waits for."""

import pytest

from edgek.cli.client.watching import Deadline
from edgek.cli.objects import ending

POD = {"metadata": {"name": "db-1"}, "spec": {"nodeName": "attic"}}


@pytest.mark.parametrize(("silence_s", "lines"), [(-1, 1), (60, 0)])
def test_a_long_wait_names_the_pod_and_its_host_once(monkeypatch, capsys, silence_s, lines):
    monkeypatch.setattr(ending, "SILENCE_S", silence_s)
    monkeypatch.setattr(ending, "until", lambda *_: False)
    monkeypatch.setattr(ending, "unreachable_hosts", lambda *_: [])
    answers = iter([[POD], [POD], [POD], []])
    ending.wait_for_pods(None, "shop", lambda: next(answers), Deadline(0))
    assert capsys.readouterr().err.count("waiting for pod/db-1 to stop on node attic") == lines
