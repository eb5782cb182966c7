"""The settings http_proxy and no_proxy."""

import base64
import tomllib

import pytest
import trio

from edgek.agent.configload import load
from edgek.config import Config
from edgek.errors import Invalid
from edgek.host.runtime.podman import registry_config
from edgek.host.runtime.pull_advice import diagnosis, hint
from edgek.util.net import outbound
from edgek.util.net.http_client import Client, HTTPError

CONFIG = Config(
    node_name="bench",
    http_proxy="http://lab:s3cret@#/%25@proxy.test",
    no_proxy=("*.Lab.test", "192.0.2.9/25", "2001:db8::1"),
    podman_spawn=True,
)


def test_which_hosts_are_reached_directly():
    proxy = CONFIG.proxy().bypassed_by(["198.51.100.7", "dev", ""])
    own = (
        "bench",
        "198.51.100.7",
        "10.42.3.4",
        "10.43.0.1",
        "fd65:6467:6b::5",
        "a.svc.cluster.local",
    )
    named = "lab.test", "git.LAB.test.", "192.0.2.127", "2001:db8:0::1"
    local = "localhost", "127.0.0.2", "::ffff:127.0.0.1", "::1"
    far = ["gitlab.test", "lab.test.example", "192.0.2.128", "198.51.100.70", "pkg.dev"]
    assert list(filter(proxy.serves, (*own, *named, *local, *far))) == far


def test_a_password_may_have_any_character_and_is_in_no_repr():
    proxy = CONFIG.proxy()
    assert proxy.url == "http://lab:s3cret%40%23%2F%25@proxy.test:80"
    assert base64.b64decode(proxy.headers()["Proxy-Authorization"][6:]) == b"lab:s3cret@#/%"
    assert "s3cret" not in repr((CONFIG, proxy))


@pytest.mark.parametrize(
    ("text", "flag"),
    [
        ('http_proxy = "socks5://a:s3cret@p.test"', None),
        ('http_proxy = "http://a:s3cret@p.test:99999"', None),
        ('http_proxy = "http://a:s3cret"', None),
        ('http_proxy = ["http://a:s3cret@p.test"]', None),
        ('http_proxy = "http://p.test"\nno_proxy = ["http://a:s3cret@p.test"]', None),
        ("", "http://a:s3cret@p.test"),
    ],
)
def test_a_mistake_is_refused_without_the_password(tmp_path, text, flag):
    (file := tmp_path / "agent.toml").write_text(text)
    with pytest.raises(Invalid) as raised:
        load({"node_name": "bench", "http_proxy": flag}, {}, file)
    (error,) = raised.value.errors
    assert error.path.endswith("proxy")
    assert "s3cret" not in str(error)


def test_podmans_file_is_private_and_goes_with_the_setting(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    registry_config.set_proxy(CONFIG, CONFIG.proxy().environment(), restart=True)
    registry_config.apply(CONFIG)
    (file,) = tmp_path.rglob("*.conf")
    assert file.stat().st_mode & 0o777 == 0o600
    assert tomllib.loads(file.read_text())["containers"] == {"http_proxy": False}
    registry_config.apply(Config(node_name="bench", podman_spawn=True))
    assert not file.exists()


def test_a_failed_pull_names_the_setting(monkeypatch):
    def advice(error):
        return hint("far.test/app:1", diagnosis("far.test/app:1", error))

    assert "set http_proxy" in advice("connect: network is unreachable")
    assert "proxy" not in advice("manifest unknown")
    monkeypatch.setattr(outbound, "_current", CONFIG.proxy())
    assert "user and password" in advice("Unauthorized")


async def test_a_proxy_that_hangs_up_is_named():
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    client = Client("far.test", 80, proxy=outbound.Proxy(*listener.socket.getsockname()))
    async with trio.open_nursery() as nursery:
        await nursery.start(trio.serve_listeners, trio.aclose_forcefully, [listener])
        with pytest.raises(HTTPError, match=r"the proxy gave no answer.*password in http_proxy"):
            await client.request("POST", "/", timeout_s=5, body=b"text")
        nursery.cancel_scope.cancel()
