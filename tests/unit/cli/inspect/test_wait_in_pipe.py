"""What a wait for given objects prints into a pipe."""

import json
from types import SimpleNamespace

import pytest

from edgek.cli.console import Terminal
from edgek.client import settling

WEB = {"kind": "Deployment", "namespace": "blog", "name": "web"}
PROBLEM = WEB | {"state": "Unsettled", "reason": "it does not work", "remedy": "restore it"}


@pytest.mark.parametrize(("quiet_s", "times"), [(0, 1), (3600, 0)])
def test_a_long_wait_names_each_problem_once(monkeypatch, capsys, quiet_s, times):
    settled = {"unsettled": [], "unsettledCount": 0, "causes": []}
    failing = settled | {"unsettled": [PROBLEM | {"sinceSeconds": 30}], "unsettledCount": 1}
    lines = map(json.dumps, (failing, failing, settled))
    client = SimpleNamespace(stream=lambda _: SimpleNamespace(lines=lambda: lines), abort=None)
    monkeypatch.setattr(settling, "QUIET_S", quiet_s)

    assert settling.wait_settled(client, Terminal(), 0, {tuple(WEB.values())}) == []
    assert capsys.readouterr().err.count("remedy: restore it") == times
