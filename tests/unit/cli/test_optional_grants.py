"""A grant that a project can start without, such as that for writing to a single file."""

import pytest

from edgek.cli.compose.starting import grants
from edgek.client.failure import Failure

COMMAND = "sudo edgek host folder /srv/notes --keep-owners"


@pytest.mark.parametrize("agreed", [True, False])
def test_without_a_terminal_only_yes_gives_it_and_accepts_no_risk(monkeypatch, agreed):
    given = []
    monkeypatch.setattr(grants, "give", lambda _context, commands, _node: given.extend(commands))

    assert grants._offer_optional(None, COMMAND, "attic", agreed=agreed) == agreed
    assert given == ([COMMAND] if agreed else [])


def test_the_project_goes_on_if_it_is_refused(monkeypatch, capsys):
    def refuse(*_):
        raise Failure("a grant failed")

    monkeypatch.setattr(grants, "give", refuse)

    assert not grants._offer_optional(None, COMMAND, "attic", agreed=True)
    assert "Going on without that grant." in capsys.readouterr().err
