"""What Podman is told to create."""

from __future__ import annotations

from pathlib import Path

import pytest

from edgek.api.pod import Pod
from edgek.api.podspec.options import DOCKER_DEFAULTS
from edgek.host.mounts.model import Mount
from edgek.host.runtime.model import ContainerKind, Image
from edgek.host.runtime.podman.payload import (
    ContainerInputs,
    container_name,
    container_payload,
    pod_name,
    pod_payload,
    resource_limits,
)
from edgek.util.classes import evolve
from tests.support.pods.podman_rig import make_pod


def around(**more) -> ContainerInputs:
    given = {
        "cluster": "home", "sandbox": "pod-id", "address": "10.42.0.2",
        "image": Image("sha256:1"), "stop_signal": 3, "env": {},
        "mounts": (), "log_path": Path("/state/0.log"), "log_bytes_max": 1000,
        "termination_file": Path("/state/term"), "controllers": frozenset({"cpu", "memory"}),
        "pids_max": 2048,
    }  # fmt: skip
    return ContainerInputs(**{**given, **more})


def made(pod: Pod, **more):
    return container_payload(pod, pod.spec.containers[0], ContainerKind.APP, 2, 1, around(**more))


def test_names_are_deterministic_and_short_of_nothing():
    pod = make_pod("web")
    assert pod_name(pod) == "edgek_default_web_uid-of-w"
    assert container_name(pod, "main", 3) == "edgek_default_web_uid-of-w_main_3"


def test_the_pod_has_no_network_of_podmans_and_shares_what_kubernetes_shares():
    payload = pod_payload(make_pod("web"), cluster="home", domain="cluster.local", node="attic")
    assert payload["netns"] == {"nsmode": "none"}
    assert payload["shared_namespaces"] == ["net", "ipc", "uts"]
    assert payload["hostname"] == "web"
    assert payload["labels"] == {
        "io.edgek.cluster": "home", "io.edgek.namespace": "default", "io.edgek.pod": "web",
        "io.edgek.uid": "uid-of-web-0000", "io.edgek.kind": "infra",
    }  # fmt: skip


def test_labels_carry_what_a_later_agent_needs():
    labels = made(make_pod())["labels"]
    assert labels["io.edgek.container"] == "main"
    assert labels["io.edgek.attempt"] == "2"
    assert labels["io.edgek.crashes"] == "1"
    assert labels["io.edgek.address"] == "10.42.0.2"
    assert labels["io.edgek.stop-signal"] == "3"
    assert labels["io.edgek.image"] == "localhost/busybox:1"
    assert made(make_pod())["image"] == "sha256:1"


@pytest.mark.parametrize(
    ("container", "entrypoint", "command"),
    [
        ({}, None, None),  # the image's own
        ({"command": ["a"]}, ["a"], None),  # replaces the entrypoint, and drops the image's CMD
        ({"args": ["b"]}, None, ["b"]),  # the image's entrypoint with these
        ({"command": ["a"], "args": ["b"]}, ["a"], ["b"]),
    ],
)
def test_command_and_args_as_kubernetes_means_them(container, entrypoint, command):
    payload = made(make_pod(container=container))
    assert payload.get("entrypoint") == entrypoint
    assert payload.get("command") == command


def test_references_are_expanded_in_command_and_args():
    pod = make_pod(container={"command": ["echo", "$(A)"], "args": ["$(NONE)", "$$(A)", "5$"]})
    payload = made(pod, env={"A": "x"})
    assert payload["entrypoint"] == ["echo", "x"]
    assert payload["command"] == ["$(NONE)", "$(A)", "5$"]


def limits(resources, controllers=("cpu", "memory")):
    container = make_pod(container={"resources": resources}).spec.containers[0]
    return resource_limits(container, frozenset(controllers), 2048)


def test_limits():
    both = {"limits": {"cpu": "250m", "memory": "64Mi"}, "requests": {"cpu": "100m"}}
    assert limits(both) == {
        "cpu": {"shares": 102, "period": 100_000, "quota": 25_000},
        "memory": {"limit": 64 << 20, "swap": 64 << 20},
    }
    assert limits({"limits": {"cpu": "1m", "memory": "1"}}) == {
        "cpu": {"shares": 2, "period": 100_000, "quota": 1000},
        "memory": {"limit": 6 << 20, "swap": 6 << 20},
    }
    assert limits({}) == {}


def test_limits_that_would_not_hold_are_left_out():
    both = {"limits": {"cpu": "1", "memory": "64Mi"}}
    assert limits(both, ()) == {}
    assert set(limits(both, ("memory",))) == {"memory"}


@pytest.mark.parametrize(
    ("host", "limit", "as_docker", "ends_whole"),
    [
        ({}, "64Mi", "", True),
        ({}, "0", "", True),
        ({}, "64Mi", "other", True),
        ({}, "64Mi", "main", False),
        ({"controllers": frozenset({"cpu"})}, "64Mi", "", False),
        ({"is_cgroup_v2": False, "makes_cgroups": False}, "64Mi", "", False),
        ({"makes_cgroups": False}, "64Mi", "", True),
        ({"makes_cgroups": False}, "0", "", False),
    ],
)
def test_an_oom_kill_ends_the_whole_container(host, limit, as_docker, ends_whole):
    pod = make_pod(container={"resources": {"limits": {"memory": limit}}})
    marks = {DOCKER_DEFAULTS: as_docker} if as_docker else {}
    pod = evolve(pod, metadata=evolve(pod.metadata, annotations=marks))
    payload = made(pod, **{"is_cgroup_v2": True, "makes_cgroups": True} | host)
    unified = payload.get("resource_limits", {}).get("unified")
    assert unified == ({"memory.oom.group": "1"} if ends_whole else None)


def test_processes_are_bounded_by_the_node_and_the_pod():
    assert limits({}, ("pids",)) == {"pids": {"limit": 2048}}
    assert limits({"limits": {"pids": "100"}}, ("pids",)) == {"pids": {"limit": 100}}
    assert limits({"limits": {"pids": "5000"}}, ("pids",)) == {"pids": {"limit": 2048}}


def test_processes_are_shared_where_the_pod_says_so():
    payload = pod_payload(
        make_pod(shareProcessNamespace=True), cluster="home", domain="x", node="attic"
    )
    assert payload["shared_namespaces"] == ["net", "ipc", "uts", "pid"]


def test_mounts_and_the_termination_file():
    mount = Mount("/data", Path("/state/volumes/v"), True)
    payload = made(make_pod(), mounts=(mount,))
    assert payload["mounts"] == [
        {"type": "bind", "source": "/state/volumes/v", "destination": "/data",
         "options": ["rbind", "rprivate", "ro", "z"]},
        {"type": "bind", "source": "/state/term", "destination": "/dev/termination-log",
         "options": ["rbind", "rprivate", "rw", "z"]},
    ]  # fmt: skip
    assert made(make_pod(), termination_file=None)["mounts"] == []


def test_no_termination_file_is_mounted_into_the_hosts_dev():
    def destinations(**container):
        dev = Mount("/dev", Path("/dev"), False, host_path=True)
        payload = made(make_pod(container=container), mounts=(dev,))
        return [mount["destination"] for mount in payload["mounts"]]

    assert destinations() == ["/dev"]
    assert destinations(terminationMessagePath="/tmp/end") == ["/dev", "/tmp/end"]


def test_podman_neither_restarts_nor_probes_nor_rewrites_hosts():
    payload = made(make_pod(container={"tty": True, "stdin": True, "workingDir": "/srv"}))
    assert payload["restart_policy"] == "no"
    assert payload["healthconfig"] == {"Test": ["NONE"]}
    assert payload["use_image_hosts"] is True
    assert payload["log_configuration"] == {
        "driver": "k8s-file", "path": "/state/0.log", "size": 1000,
    }  # fmt: skip
    assert (payload["terminal"], payload["stdin"], payload["work_dir"]) == (True, True, "/srv")


def test_a_limit_of_nothing_is_none():
    pod = make_pod(container={"resources": {"limits": {"cpu": "0", "memory": "0"}}})
    limits = resource_limits(pod.spec.containers[0], frozenset({"cpu", "memory"}), 10)
    assert limits == {}


def test_a_working_directory_is_made_where_the_image_has_none():
    payload = made(make_pod(container={"workingDir": "/srv/new"}))
    assert (payload["work_dir"], payload["create_working_dir"]) == ("/srv/new", True)


def test_a_read_only_container_can_write_to_the_pods_shared_memory():
    def shm(pod, *mounts):
        found = made(pod, shm=Path("/infra/shm"), mounts=mounts)["mounts"]
        return [
            (m["source"], "rw" in m["options"]) for m in found if m["destination"] == "/dev/shm"
        ]

    pod = make_pod(container={"securityContext": {"readOnlyRootFilesystem": True}})
    assert shm(pod) == [("/infra/shm", True)]
    assert shm(pod, Mount("/dev/shm", Path("/own"), False)) == [("/own", True)]
    assert shm(make_pod()) == []
