"""securityContext as Podman hears it."""

from __future__ import annotations

from pathlib import Path

import pytest
from attrs import evolve

from edgek.errors import ConfigError
from edgek.host.runtime.ids import IdMap, Ids
from edgek.host.runtime.model import Image
from edgek.host.runtime.podman.security_context import Allowed, confine, sysctls
from tests.support.pods.podman_rig import make_pod


def told(own=None, whole=None, user="", **allowed):
    container = {"securityContext": own} if own is not None else {}
    spec = {"securityContext": whole} if whole is not None else {}
    pod = make_pod(container=container, **spec)
    return confine(pod, pod.spec.containers[0], Image("id", user=user), Allowed(**allowed))


@pytest.mark.parametrize(
    ("own", "whole", "user", "expected"),
    [
        (None, None, "web", {}),  # the image's own
        ({"runAsUser": 5}, {"runAsUser": 6, "runAsGroup": 7}, "", {"user": "5:7"}),
        ({"runAsUser": 5}, None, "8:9", {"user": "5"}),
        ({"runAsGroup": 7}, None, "web:web", {"user": "web:7"}),
        ({"runAsGroup": 7}, None, "", {"user": "0:7"}),
        (None, {"supplementalGroups": [3, 4]}, "", {"groups": ["3", "4"]}),
    ],
)
def test_users_and_groups(own, whole, user, expected):
    assert told(own, whole, user) == expected


def test_rights():
    own = {
        "readOnlyRootFilesystem": True, "allowPrivilegeEscalation": False,
        "capabilities": {"add": ["NET_BIND_SERVICE"], "drop": ["ALL"]},
    }  # fmt: skip
    assert told(own) == {
        "read_only_filesystem": True, "no_new_privileges": True,
        "cap_add": ["NET_BIND_SERVICE"], "cap_drop": ["ALL"],
    }  # fmt: skip
    assert told({"readOnlyRootFilesystem": False, "allowPrivilegeEscalation": True}) == {}


@pytest.mark.parametrize(
    ("drop", "added"),
    [
        ([], ["CHOWN", "AUDIT_WRITE", "MKNOD", "NET_RAW"]),
        (["cap_net_raw"], ["CHOWN", "AUDIT_WRITE", "MKNOD"]),
        (["all"], ["CHOWN"]),
    ],
)
def test_dockers_capabilities_are_added_unless_they_are_dropped(drop, added):
    pod = make_pod(
        container={"securityContext": {"capabilities": {"add": ["CHOWN"], "drop": drop}}}
    )
    marks = {"edgek.dev/docker-defaults": "main"}
    pod = evolve(pod, metadata=evolve(pod.metadata, annotations=marks))
    found = confine(pod, pod.spec.containers[0], Image("id", user="web"), Allowed())
    assert (found["cap_add"], found["user"]) == (added, "web")


def test_seccomp():
    assert told({"seccompProfile": {"type": "RuntimeDefault"}}) == {}
    unconfined = {"seccompProfile": {"type": "Unconfined"}}
    assert told(whole=unconfined) == {"seccomp_profile_path": "unconfined"}
    local = {"seccompProfile": {"type": "Localhost", "localhostProfile": "a/b.json"}}
    made = told(local, unconfined, seccomp_dir=Path("/state/seccomp"))
    assert made == {"seccomp_profile_path": "/state/seccomp/a/b.json"}


def test_privileged_only_where_the_node_allows_it():
    assert told({"privileged": True}, privileged=True) == {"privileged": True}
    with pytest.raises(ConfigError, match="which this node does not allow"):
        told({"privileged": True})


@pytest.mark.parametrize(
    ("own", "user", "why"),
    [
        ({}, "", "image will run as root"),
        ({}, "0:5", "image will run as root"),
        ({}, "web", "non-numeric user"),
        ({"runAsUser": 0}, "1000", "breaks non-root policy"),
        ({}, "1000:0", ""),
        ({"runAsUser": 5}, "", ""),
        ({"runAsNonRoot": False}, "", ""),
    ],
)
def test_run_as_non_root_is_verified(own, user, why):
    if why:
        with pytest.raises(ConfigError, match=why):
            told(own, {"runAsNonRoot": True}, user)
    else:
        told(own, {"runAsNonRoot": True}, user)


USUAL = IdMap.parse("         0        999          1\n         1     100000      65536\n")
IDS = Ids(USUAL, USUAL)
PING, PORT = "net.ipv4.ping_group_range", "net.ipv4.ip_unprivileged_port_start"


def settings(values, ids=IDS, **spec):
    listed = [{"name": name, "value": value} for name, value in values.items()]
    return sysctls(make_pod(securityContext={"sysctls": listed}, **spec), ids)


def test_low_ports_and_ping_are_open_only_in_the_pods_own_network():
    assert settings({}) == {PORT: "0", PING: "0 65536"}
    assert settings({}, ids=None) == {PORT: "0", PING: "0 0"}
    assert settings({}, hostNetwork=True) == {}
    assert settings({PORT.replace(".", "/"): "1024"})[PORT] == "1024"


@pytest.mark.parametrize(
    ("asked", "applied"),
    [("0 2147483647", "0 65536"), ("5\t7", "5 7"), ("1 0", "1 0"), ("70000 80000", "1 0")],
)
def test_the_ping_range_ends_at_a_group_that_exists(asked, applied):
    assert settings({PING: asked})[PING] == applied
