"""`edgek project dismiss` for a user whose role does not allow it."""

from click.testing import CliRunner

from edgek.cli.projects import dismissing, points
from edgek.client.failure import Failure


def test_a_refusal_speaks_of_the_project(monkeypatch):
    def refuse(*_, **__):
        raise Failure('persistentvolumeclaims "db" is forbidden', reason="Forbidden")

    monkeypatch.setattr(points.projects, "history", lambda *_: {})
    monkeypatch.setattr(dismissing, "dismiss", refuse)
    refusal = CliRunner().invoke(points.dismiss, ["blog"]).exception
    assert refusal.message == "your role may not dismiss all that is reported of blog"
    assert "administrator" in refusal.hint
