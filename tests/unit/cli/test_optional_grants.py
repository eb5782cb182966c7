"""A grant that a project can start without, such as that for writing to a single file."""

from pathlib import Path

import pytest

from edgek.cli.reading import plain_reader
from edgek.client.failure import Failure
from edgek.procedures.manifests.closed_mounts import Closed
from edgek.procedures.up import grants
from edgek.procedures.up.command import Command, Flags

COMMAND = "sudo edgek host folder /srv/notes --keep-owners"
NOTES = Path("/srv/notes")
FOLDER = Closed(NOTES, NOTES, "app cannot write to /srv/notes", is_useless=False)
FILE = Closed(NOTES / "a", NOTES, "app cannot write to /srv/notes/a", is_useless=False)


def up(*, yes):
    return Command(None, plain_reader("apply"), "notes", "notes", ".", Flags(yes=yes), False)


@pytest.mark.parametrize("agreed", [True, False])
def test_without_a_terminal_only_yes_gives_it_and_accepts_no_risk(monkeypatch, agreed):
    given = []
    monkeypatch.setattr(grants, "give", lambda _up, commands: given.extend(commands))

    assert grants._offer_optional(up(yes=agreed), COMMAND, FILE) == agreed
    assert given == ([COMMAND] if agreed else [])


def test_the_project_goes_on_if_it_is_refused(monkeypatch, capsys):
    def refuse(*_):
        raise Failure("a grant failed")

    monkeypatch.setattr(grants, "give", refuse)

    assert not grants._offer_optional(up(yes=True), COMMAND, FOLDER)
    assert "Going on without that grant." in capsys.readouterr().err


def test_yes_fails_if_the_grant_for_a_file_is_refused(monkeypatch):
    def refuse(words, **_):
        raise grants.subprocess.CalledProcessError(1, words)

    monkeypatch.setattr(grants.subprocess, "run", refuse)

    with pytest.raises(Failure, match=r"cannot write to /srv/notes/a: .* not applied") as failed:
        grants._offer_optional(up(yes=True), COMMAND, FILE)
    assert "`:ro`" in failed.value.hint
    assert COMMAND in failed.value.hint


def test_a_file_is_not_hidden_by_a_mount_of_its_folder():
    assert grants._warn_of(up(yes=False).console, [FILE, FOLDER], []) == {COMMAND: FILE}
