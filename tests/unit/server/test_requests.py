"""A Request is what a client has sent. Other code calls an operation, or sends a member a Call."""

import re
from pathlib import Path

import edgek

ROOT = Path(edgek.__file__).parent
MAKERS = {
    "server/http/heads.py",  # It parses them.
    "server/tls_listener.py",  # A failed handshake is audited as a request.
    # The dashboard sends its user's requests, and each of them is authorized.
    "server/dashboard/caller.py",
    "server/dashboard/watches.py",
}


def having(pattern):
    texts = {str(path.relative_to(ROOT)): path.read_text() for path in ROOT.rglob("*.py")}
    users = {name: text for name, text in texts.items() if "server.http" in text}
    return {name for name, text in users.items() if re.search(pattern, text)}


def test_nothing_invents_a_request():
    assert having(r"(?<!h11\.)\bRequest\(") == MAKERS


def test_the_handlers_of_volumes_and_backups_alter_no_request():
    altering = having(r"evolve\(\s*request\b")
    assert "server/guard.py" in altering
    assert not [name for name in altering if name.startswith(("server/volumes", "server/backup"))]
