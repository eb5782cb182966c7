"""volumes.usage: limits of disk, what is over them, and when it is worth walking a tree."""

import random
from pathlib import Path

import pytest

from edgek.host.mounts import usage
from edgek.host.mounts.usage import (
    DiskScan,
    StorageLimits,
    Usage,
    excess,
    is_due,
    limits_of,
    memory_size,
)
from tests.support.pods.podman_rig import make_pod

MI = 1 << 20


def pod(*volumes, main=None, **spec):
    limits = {"resources": {"limits": main or {}}}
    return make_pod(volumes=list(volumes), container=limits, **spec)


def directory(name, **said):
    return {"name": name, "emptyDir": said}


def test_what_is_limited():
    memory = directory("m", medium="Memory", sizeLimit="1Mi")
    found = limits_of(
        pod(
            directory("a", sizeLimit="2Mi"), directory("b"), directory("z", sizeLimit="0"), memory,
            main={"ephemeral-storage": "3Mi"},
            initContainers=[{"name": "i", "image": "i",
                             "resources": {"limits": {"ephemeral-storage": "9Mi"}}}],
        )
    )  # fmt: skip
    assert {name: int(limit) for name, limit in found.volumes.items()} == {"a": 2 * MI}
    assert {name: int(limit) for name, limit in found.containers.items()} == {
        "main": 3 * MI, "i": 9 * MI,
    }  # fmt: skip
    assert found.total == 9 * MI
    assert found.any
    assert not limits_of(pod(directory("b"), memory)).any


@pytest.mark.parametrize(
    ("volumes", "containers", "words"),
    [
        ({"a": 2 * MI, "b": 0}, {"main": 0}, None),
        ({"a": 2 * MI + 1}, {}, 'Usage of EmptyDir volume "a" exceeds the limit "2Mi". '),
        (
            {"b": 2 * MI},
            {"main": 2 * MI},
            "Pod ephemeral local storage usage exceeds the total limit of containers 3Mi. ",
        ),
    ],
)
def test_the_reason_in_kubernetes_words(volumes, containers, words):
    limits = limits_of(pod(directory("a", sizeLimit="2Mi"), main={"ephemeral-storage": "3Mi"}))
    assert excess(limits, Usage(volumes=volumes, containers=containers)) == words


def test_one_container_alone_is_over():
    one = limits_of(pod(main={"ephemeral-storage": "1Mi"}))
    roomy = StorageLimits(
        containers=one.containers, total=9 * MI
    )  # as beside a container that has more
    assert excess(roomy, Usage(containers={"main": 2 * MI})) == (
        'Container main exceeded its local ephemeral storage limit "1Mi". '
    )


def test_an_idle_disk_is_never_walked_and_a_busy_one_as_the_limit_comes_near():
    last = DiskScan(at=0.0, took_s=0.0, taken=100 * MI, left=10 * MI)
    assert is_due(None, 0.0, 0)
    assert not is_due(last, 1e9, 100 * MI), "nothing was written"
    assert not is_due(last, 10.0, 104 * MI)
    assert is_due(last, 10.0, 105 * MI)
    assert not is_due(last, 10.0, 90 * MI)
    assert is_due(last, usage.HIDDEN_S, 90 * MI), "a deletion may have hidden growth"


def test_a_huge_tree_is_walked_rarely():
    last = DiskScan(at=0.0, took_s=6.0, taken=0, left=0)
    assert not is_due(last, 299.0, 100 * MI)
    assert is_due(last, 300.0, 100 * MI)


def test_no_growth_escapes():
    """A pod that fills its volume beside others that only write is found at the first look after
    it has passed its limit."""
    rng = random.Random(7)
    for _ in range(200):
        limit, own, others, last = rng.randrange(1, 1000), 0, 0, None
        for look in range(1, 2000):
            own += rng.randrange(0, 5)
            others += rng.choice((0, 0, 3))
            if is_due(last, look * usage.LOOK_S, own + others):
                if own > limit:
                    break
                left = limit - own
                last = DiskScan(at=look * usage.LOOK_S, took_s=0.0, taken=own + others, left=left)
            assert own <= limit
        else:
            pytest.fail("never found")


def test_what_du_says():
    places = {"a": Path("/v/a"), "gone": Path("/v/gone")}
    output = b"du: cannot access '/v/gone': No such file\n4096\t/v/a\n7\t/elsewhere\n"
    assert usage.parse_du(output, places) == {"a": 4096, "gone": 0}


@pytest.mark.parametrize(
    ("own", "main", "size"),
    [
        ("2Mi", {}, 2 * MI),
        ("2Mi", {"memory": "1Mi"}, MI),
        (None, {"memory": "8Mi"}, 8 * MI),
        (None, {}, 512 * MI),
    ],
)
def test_memory_is_bounded_by_volume_pod_and_node(own, main, size):
    said = {"medium": "Memory"} | ({"sizeLimit": own} if own else {})
    node = {"memory": usage.Quantity.parse("512Mi")}
    assert memory_size(pod(directory("m", **said), main=main), "m", node) == size
    if own is None and not main:
        assert memory_size(pod(directory("m", **said)), "m", {}) == usage.MEMORY_BYTES
