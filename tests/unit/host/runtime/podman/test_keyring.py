"""Containers take no kernel key, unless they would then share the keyring of the agent's caller."""

import tomllib

from edgek.host.runtime.podman import keyring


def test_keyrings_are_off_only_where_podman_has_a_session_of_its_own(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setattr(keyring, "_leave_session", lambda: False)
    path = tmp_path / ".config/containers/containers.conf.d/edgek.conf"
    keyring.turn_off(spawns_podman=False)
    assert tomllib.loads(path.read_text()) == {"containers": {"keyring": False}}
    keyring.turn_off(spawns_podman=True)
    assert not path.exists()
