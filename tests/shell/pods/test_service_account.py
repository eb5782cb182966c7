"""Which pods get a token, what they find beside it, and that it stays fresh."""

import base64
import json
import time
from types import SimpleNamespace

import pytest
import trio

from edgek.api.decoding.decode import admit
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Allocate, Create
from edgek.pods import service_account
from edgek.pods.service_account import MOUNT_PATH
from tests.shell.pods.helpers import mounted, volume
from tests.support.pods.podman_rig import pod_document, running_rig


def create(rig, kind, name, **fields):
    namespace = "" if kind == "Namespace" else "default"
    meta = {"name": name} | ({"namespace": namespace} if namespace else {})
    key = ObjectKey(kind, namespace, name)
    rig.store.commit_now(
        [Create(key, {"apiVersion": "v1", "kind": kind, "metadata": meta} | fields)]
    )
    return key


def payload(rig):
    return rig.runtime.payloads[rig.runtime.find("main").id]


def claims(path):
    return json.loads(base64.urlsafe_b64decode(path.read_text().split(".")[1] + "=="))


@pytest.mark.parametrize(
    ("name", "pod_asks", "account_asks", "expected"),
    [
        (None, None, None, False),
        (None, True, None, True),
        (None, None, True, True),
        ("robot", None, None, True),
        ("robot", False, True, False),
        ("robot", None, False, False),
        ("robot", True, False, True),
    ],
)
async def test_who_gets_a_token(tmp_path, autojump_clock, name, pod_asks, account_asks, expected):
    async with running_rig(tmp_path) as rig:
        create(rig, "Namespace", "default")
        if name or account_asks:
            create(
                rig, "ServiceAccount", name or "default", automountServiceAccountToken=account_asks
            )
        rig.create(
            pod_document("web", serviceAccountName=name, automountServiceAccountToken=pod_asks)
        )
        await rig.until_phase("web", "Running")
        assert (MOUNT_PATH in [m["destination"] for m in payload(rig)["mounts"]]) is expected
        assert ("KUBERNETES_SERVICE_HOST" in payload(rig)["env"]) is expected


async def test_a_pod_waits_for_its_account_and_then_finds_the_usual_files(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        uid = rig.create(pod_document("web", serviceAccountName="robot"))
        await rig.until(lambda: bool(rig.events("FailedMount")))
        assert 'serviceaccount "robot" not found' in rig.events("FailedMount")[0]
        create(rig, "ServiceAccount", "robot")
        await rig.until_phase("web", "Running")
        place = mounted(rig, MOUNT_PATH)
        assert place.is_relative_to(rig.config.run_dir)
        assert (place / "namespace").read_text() == "default"
        assert (place / "ca.crt").read_text() == (tmp_path / "state/cluster/ca.crt").read_text()
        assert claims(place / "token")["kubernetes.io"]["pod"] == {"name": "web", "uid": uid}


async def test_a_token_is_renewed_in_time_and_when_the_clock_is_set(
    tmp_path, autojump_clock, monkeypatch
):
    wall, was_set = [20], trio.Event()

    async def clock_jump(changed):
        await was_set.wait()
        changed()

    monkeypatch.setattr(service_account, "time", SimpleNamespace(time=lambda: wall[0]))
    monkeypatch.setattr(service_account, "clock_jump", SimpleNamespace(run=clock_jump))
    source = {"serviceAccountToken": {"path": "t", "audience": "vault", "expirationSeconds": 600}}
    async with running_rig(tmp_path) as rig:
        create(rig, "Namespace", "default")
        rig.create(pod_document("web", **volume({"projected": {"sources": [source]}})))
        await rig.until_phase("web", "Running")
        token, began = mounted(rig) / "t", trio.current_time()
        assert (claims(token)["aud"], claims(token)["exp"]) == (["vault"], 620)
        calls, wall[0] = list(rig.runtime.calls), int(time.time())
        was_set.set()
        await rig.until(lambda: claims(token)["iat"] == wall[0])
        wall[0] += 300
        await trio.sleep_until(began + 300)
        await rig.until(lambda: claims(token)["iat"] == wall[0])
        assert rig.runtime.calls == calls


async def test_service_links_are_set_on_request_and_can_be_overridden(tmp_path, autojump_clock):
    own = [{"name": "A_DB_PORT", "value": "$(A_DB_SERVICE_HOST)!"}]
    async with running_rig(tmp_path) as rig:
        key = create(rig, "Service", "a-db", spec={"ports": [{"name": "s-q", "port": 54}]})
        rig.store.commit_now([Allocate(key, {"spec.clusterIP": "10.43.7.7"})])
        create(rig, "Service", "headless", spec={"clusterIP": "None", "ports": [{"port": 1}]})
        rig.create(pod_document("web", enableServiceLinks=True, container={"env": own}))
        await rig.until_phase("web", "Running")
        env = payload(rig)["env"]
    assert {k: v for k, v in env.items() if k.startswith(("A_DB", "HEADLESS"))} == {
        "A_DB_SERVICE_HOST": "10.43.7.7",
        "A_DB_SERVICE_PORT": "54",
        "A_DB_SERVICE_PORT_S_Q": "54",
        "A_DB_PORT": "10.43.7.7!",
        "A_DB_PORT_54_TCP": "tcp://10.43.7.7:54",
        "A_DB_PORT_54_TCP_PROTO": "tcp",
        "A_DB_PORT_54_TCP_PORT": "54",
        "A_DB_PORT_54_TCP_ADDR": "10.43.7.7",
    }
    assert env["KUBERNETES_PORT"] == "tcp://10.43.0.10:443"


async def test_a_pod_pulls_with_its_own_secrets_or_else_its_accounts(tmp_path, autojump_clock):
    async with running_rig(tmp_path) as rig:
        create(rig, "ServiceAccount", "default", imagePullSecrets=[{"name": "shared"}])
        rig.create(pod_document("a", imagePullSecrets=[{"name": "own"}]))
        rig.create(pod_document("b"))
        await rig.until(lambda: len(rig.events("FailedToRetrieveImagePullSecret")) == 2)
        own, shared = sorted(rig.events("FailedToRetrieveImagePullSecret"))
        assert "(own)" in own
        assert "(shared)" in shared


def stored(old=None, **spec):
    doc = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "default"}}
    doc["spec"] = {"containers": [{"name": "c", "image": "x:1"}], **spec}
    return admit(doc, create=old is None, old=old)


def test_both_names_of_the_account_are_stored_as_one_and_the_default_as_none():
    assert stored(serviceAccountName="default", serviceAccount="default") == stored()
    assert stored(serviceAccount="robot") == stored(serviceAccountName="robot")
