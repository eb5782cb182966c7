"""Which of Docker's logins and registry settings are carried over."""

import json
import os
import pwd
import tomllib
from types import SimpleNamespace

import pytest

from edgek.host.install import system
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.needs import registries
from edgek.procedures.adopt.project.images import Image
from edgek.procedures.docker import docker

HUB = "https://index.docker.io/v1/"
AUTHS = {HUB: {"auth": "aHViOjE="}, "ghcr.io": {"auth": "Z2g6Mg=="}, "quay.io": {"auth": "cToz"}}
AUTHS[f"{HUB}refresh-token"] = {"auth": "cjo0"}


def pulled(*names):
    return [Image("", name, "", 0, is_pulled=True) for name in names]


@pytest.fixture
def host(tmp_path, monkeypatch):
    host = SimpleNamespace(applied=[], said=[], ran=[], config={}, file=tmp_path / "agent.toml")
    user = pwd.struct_passwd(("pi", "", os.getuid(), os.getgid(), "", str(tmp_path), ""))
    account = {"default": {"imagePullSecrets": [{"name": "older"}]}}
    (tmp_path / ".docker").mkdir()
    host.log_in = lambda **config: (tmp_path / ".docker/config.json").write_text(json.dumps(config))
    host.carry = lambda images, agrees=lambda _: True: registries.carry_over(
        images, "shop", host.said.append, agrees
    )
    done = SimpleNamespace(returncode=0)
    for name in ("SUDO_UID", "DOCKER_CONFIG"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(pwd, "getpwuid", lambda _: user)
    monkeypatch.setattr(docker, "info", lambda: {"RegistryConfig": host.config})
    monkeypatch.setattr(cluster, "every", lambda *_: account)
    monkeypatch.setattr(cluster, "apply", host.applied.extend)
    monkeypatch.setattr(registries, "SETTINGS", host.file)
    monkeypatch.setattr(system, "has_systemd", lambda: True)
    monkeypatch.setattr(system, "run", lambda *argv, **_: host.ran.append(argv) or done)
    return host


def test_only_the_logins_for_pulled_images_are_copied_and_none_is_shown(host):
    host.log_in(auths=AUTHS)
    images = [*pulled("nginx", "ghcr.io/me/app"), Image("", "quay.io/own", "", 0)]
    shown = "".join(registries.notes(images))
    host.carry(images)
    _, secret, account = host.applied
    stored = json.loads(secret["stringData"][".dockerconfigjson"])["auths"]
    assert stored == {server: AUTHS[server] for server in (HUB, "ghcr.io")}
    assert account["imagePullSecrets"] == [{"name": "older"}, {"name": "docker-login-pi"}]
    assert "pi's login at ghcr.io" in shown
    assert not any(entry["auth"] in shown + "".join(host.said) for entry in AUTHS.values())


def test_a_login_that_is_declined_or_lost_is_not_copied(host):
    host.log_in(auths=AUTHS, credHelpers={"ghcr.io": "not-installed"})
    host.carry(pulled("nginx", "ghcr.io/me/app"), lambda question: "ghcr.io" in question)
    assert not host.applied
    assert "is not copied" in host.said[0]


@pytest.mark.parametrize("auths", [[1], {"ghcr.io": 7}, {"ghcr.io": {}}])
def test_a_broken_or_empty_configuration_has_no_login(host, auths):
    host.log_in(auths=auths)
    assert not [*registries.notes(pulled("ghcr.io/me/app"))]


def test_mirrors_and_insecure_registries_are_added_once_to_what_is_there(host):
    host.file.write_text('# mine\nregistries_insecure = [\n  "old.lan", # the NAS\n]\n')
    host.config = {
        "Mirrors": ["https://cache.lan/", "http://10.0.0.2:5000/"],
        "IndexConfigs": {name: {"Secure": False} for name in ("cache.lan", "nas.lan", "idle.lan")}
        | {"docker.io": {"Secure": True}},
        "InsecureRegistryCIDRs": ["127.0.0.0/8"],
    }
    for _ in range(2):
        host.carry(pulled("nginx", "nas.lan/app", "127.0.0.1:5000/app", "10.0.0.3/app"))
    assert tomllib.loads(host.file.read_text()) == {
        "registry_mirrors": ["docker.io=cache.lan", "docker.io=http://10.0.0.2:5000"],
        "registries_insecure": ["127.0.0.1:5000", "nas.lan", "cache.lan", "old.lan"],
    }
    assert "# the NAS" in host.file.read_text()
    assert len(host.ran) == 1


def test_settings_that_cannot_be_edited_are_named(host):
    host.file.write_text(text := '"registries_insecure" = []\n')
    host.config = {"IndexConfigs": {"nas.lan": {"Secure": False}}}
    (note,) = registries.notes(pulled("nas.lan/app"))
    host.carry(pulled("nas.lan/app"))
    assert 'add registries_insecure = ["nas.lan"] to' in note
    assert (host.file.read_text(), host.ran) == (text, [])
