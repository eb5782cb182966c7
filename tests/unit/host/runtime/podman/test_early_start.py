"""Podman's service is started early only once it would find the agent's settings."""

import select
import socket

import attrs

from edgek.config import Config
from edgek.host.runtime.podman import early_start, keyring


def test_the_socket_is_asked_only_after_the_keyring_setting_is_written(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    config = Config(node_name="a", podman_socket=tmp_path / "p", podman_spawn=False)
    with socket.socket(socket.AF_UNIX) as service:
        service.bind(str(config.podman_socket))
        service.listen()

        def is_asked(config):
            early_start.request(config)
            return bool(select.select([service], [], [], 0)[0])

        assert not is_asked(config)
        keyring.turn_off(spawns_podman=False)
        assert not is_asked(attrs.evolve(config, witness=True))
        assert not is_asked(attrs.evolve(config, podman_socket=tmp_path / "missing"))
        assert is_asked(config)
