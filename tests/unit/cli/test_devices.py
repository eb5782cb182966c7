"""`edgek get devices` joins what the Nodes offer and what the hosts answer."""

import json
from types import SimpleNamespace

import pytest

from edgek.cli.objects import devices
from edgek.client.failure import Failure

STICK = {"path": "/dev/ttyUSB0", "classes": ["edgek.dev/serial"], "granted": True, "serial": "A"}
CAMERA = {"node": "n1", "path": "/dev/video0", "vendor": "Logi", "grantAs": "/dev/v4l/by-id/cam"}


@pytest.fixture(autouse=True)
def agent(monkeypatch):
    nodes = [{"metadata": {"name": name}, "status": {"devices": [STICK]}} for name in ("n1", "n2")]
    attached = [CAMERA, {"node": "n1", "path": STICK["path"], "grantAs": STICK["path"]}]
    answers = {
        "/api/v1/nodes": {"items": nodes},
        "/apis/edgek.dev/v1/devices?": {
            "items": attached,
            "silent": [{"node": "n2", "message": "it is away"}],
        },
    }
    monkeypatch.setattr(devices, "Client", lambda: SimpleNamespace(get=answers.__getitem__))


def test_each_device_has_one_row_and_a_silent_host_is_named(capfd):
    devices.show((), "", headers=False)
    out, err = capfd.readouterr()
    assert [(row[0], row[1], row[-1]) for row in map(str.split, out.splitlines())] == [
        ("n1", "/dev/ttyUSB0", "granted"),
        ("n1", "/dev/video0", "/dev/v4l/by-id/cam"),
        ("n2", "/dev/ttyUSB0", "granted"),
    ]
    assert "node n2 shows only the devices that it last offered: it is away" in err


def test_json_says_whether_each_is_granted(capfd):
    devices.show((), "json", headers=True)
    assert [d["granted"] for d in json.loads(capfd.readouterr().out)["items"]] == [1, 0, 1]


def test_an_unknown_host_is_an_error():
    with pytest.raises(Failure, match="n3"):
        devices.show(("n3",), "", headers=True)
