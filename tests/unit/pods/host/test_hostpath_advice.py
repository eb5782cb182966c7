"""What a pod is told about the owner of its hostPath."""

import os

import pytest

from edgek.host.mounts.prepare import MountSource
from edgek.host.runtime.ids import IdMap, Ids
from edgek.host.runtime.model import Image
from edgek.host.runtime.podman.security_context import user_of
from edgek.pods.host.hostpath_advice import warnings
from tests.support.pods.podman_rig import make_pod


def told(path, context=None, *, mine=None, image_user="", **mount):
    """`mine`: the id inside the container of whoever runs this test and owns its files."""
    ids = Ids(*(id_map(own, mine) for own in (os.getuid(), os.getgid())))
    mounts = [{"name": "v", "mountPath": "/v", **mount}]
    pod = make_pod(
        container={"volumeMounts": mounts},
        securityContext=context or {},
        volumes=[{"name": "v", "hostPath": {"path": str(path)}}],
    )
    (container,) = pod.spec.containers
    user = user_of(pod, container, Image("id", user=image_user))
    return " ".join(warnings(pod, container, user, ids))


def id_map(own, inside):
    extra = () if inside is None else ((inside, own, 1),)
    return IdMap(((0, 70000, 1), (1, 100000, 2000), *extra))


@pytest.fixture
def data(tmp_path):
    (tmp_path / "my data").mkdir()
    (tmp_path / "my data").chmod(0o755)
    return tmp_path / "my data"


def test_the_remedy_is_a_grant_for_the_containers_uid(data):
    command = f"`sudo edgek host folder '{data}'"
    assert f"{command} --uid 1000`" in told(data, {"runAsUser": 1000, "runAsGroup": 5})
    assert f"{command} --uid 33`" in told(data, image_user="33")
    assert f"{command} --keep-owners`" in told(data)
    assert f"{command} --keep-owners`" in told(data, image_user="www-data")
    (data / "file").touch()
    assert f"{command} --keep-owners`" in told(data / "file")
    assert "set runAsUser: 3000" in told(data, {"runAsUser": 5, "runAsGroup": 5}, mine=3000)


def test_nothing_is_said_where_the_user_has_access(data):
    assert told(data, readOnly=True) == ""
    assert told(data, {"runAsUser": 3000}, mine=3000) == ""
    assert told(data, mine=3000) == ""  # root, and the files of another user of the container
    assert told(data, mine=3000, image_user="postgres") == ""
    data.chmod(0o770)
    assert told(data, {"runAsUser": 5, "runAsGroup": 5, "fsGroup": 3000}, mine=3000) == ""
    assert "cannot read" in told(data, {"runAsUser": 5, "runAsGroup": 5}, mine=3000, readOnly=True)


def test_nobody_is_told_to_give_the_system_away(data):
    for path in ("/", "/etc", "/etc/passwd", "/var/lib", "/dev/null", "/root"):
        assert "sudo" not in told(path)
    (data / "link").symlink_to(data.parent)
    assert f" '{data}' --keep-owners`" in told(data, subPath="link")


def test_a_share_is_not_looked_at(data):
    pod = make_pod(
        container={"volumeMounts": [{"name": "v", "mountPath": "/v"}]},
        volumes=[{"name": "v", "hostPath": {"path": str(data)}}],
    )
    (container,) = pod.spec.containers
    asked = pod, container, user_of(pod, container, Image("id")), Ids(*[id_map(0, None)] * 2)
    assert list(warnings(*asked))
    assert not list(warnings(*asked, {"v": MountSource(data, False, host_path=True, remote=True)}))
