"""What `edgek apply` says about the size of a restore point."""

from types import SimpleNamespace

import pytest

from edgek.cli.console import Terminal
from edgek.procedures import point_question


@pytest.mark.parametrize(("size", "is_told"), [(1 << 20, False), (1 << 30, True)])
def test_the_size_of_a_large_first_point_is_told_for_all_nodes(capsys, size, is_told):
    answer = {"writtenBytes": size, "shortages": [], "leaveOut": [], "once": []}
    claims = [{"name": "a", "node": "n1"}, {"name": "b", "node": "n2"}]
    point = {"project": "blog", "isFirst": True, "claims": claims, "lacks": []}
    client = SimpleNamespace(get=lambda _: answer)
    assert point_question.of_point(client, point, Terminal(), "id") is None
    said = capsys.readouterr().err
    assert "first restore point of blog copies 2 GiB" in said if is_told else said == ""
