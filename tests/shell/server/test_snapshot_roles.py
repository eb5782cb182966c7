"""Who may read, replace and create volumes through snapshots and archives."""

from types import SimpleNamespace

import pytest

from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE, INBOX
from edgek.api.meta import DISMISSED, ObjectKey
from edgek.errors import Forbidden
from edgek.server.http.messages import Reply
from edgek.server.volumes import sessions
from edgek.storage.operations import new_claims
from tests.support.server.rolekit import NATIVE, SIZE, cluster, doc, pod

ROUTES = (
    ("GET", "snapshots"), ("POST", "snapshot"), ("DELETE", "snapshot"),
    ("POST", "clone"), ("GET", "export"), ("GET", "import"), ("GET", "recover"),
    ("POST", "recover"), ("POST", "accept-damage"),
)  # fmt: skip
VOLUMES = SimpleNamespace(classes=dict, directories=dict, class_directory=lambda _: "/volumes")


async def test_edit_reaches_only_its_namespace_and_view_nothing():
    async with cluster() as it:
        await it.put(*(doc("PersistentVolumeClaim", "x", n, spec=SIZE) for n in ("shop", "bank")))
        for method, action in ROUTES:
            path = f"{NATIVE}/volumes/{action}?claim=x&namespace="
            assert await it.code("ed", method, f"{path}shop") in (200, 400, 409), action
            assert await it.code("vera", method, f"{path}shop") == 403, action
            assert await it.code("ed", method, f"{path}bank") == 403, action
            assert await it.code("ed", method, f"{path}shop&volume=y") == 403, action
        assert await it.code("ed", "GET", f"{NATIVE}/volumes/snapshots") == 403
        for flag in ("update=true", "update=", "update"):
            in_place = f"{NATIVE}/volumes/import?claim=x&namespace=shop&{flag}"
            assert await it.code("ed", "GET", in_place) == 403, flag
        for user in ("ed", "vera"):
            path = f"{NATIVE}/volumes/trash?namespace=shop&claim=x&entry=pvc-x"
            assert await it.code(user, "DELETE", path) == 403
            check = f"{NATIVE}/volumes/check?namespace=shop&claim=x"
            assert await it.code(user, "POST", check) == 403


@pytest.mark.parametrize(
    ("namespace", "name", "refusal"),
    [("shop", "new", ""), ("bank", "new", "cannot create"), ("shop", "scripts", "hostNetwork")],
)
async def test_the_target_of_a_clone_or_import_is_checked(monkeypatch, namespace, name, refusal):
    contexts = []

    async def capture(context, _request):
        contexts.append(context)
        return Reply.json({})

    monkeypatch.setattr(sessions, "import_", capture)
    async with cluster() as it:
        mount = {"name": "v", "persistentVolumeClaim": {"claimName": "scripts"}}
        await it.put(pod("agent", hostNetwork=True, volumes=[mount]))
        await it.ask("ed", "GET", f"{NATIVE}/volumes/import?namespace=shop&claim=x")
        key = ObjectKey("PersistentVolumeClaim", namespace, name)
        target = new_claims.Target(contexts[0], VOLUMES, key)
        if refusal:
            with pytest.raises(Forbidden, match=refusal):
                await target.admitted("1Gi")
        else:
            volume, _ = await target.admitted("1Gi")
            assert (volume.claim_key(), volume.is_deleted_with_claim()) == (key, True)


async def test_only_an_administrator_has_a_claim_on_a_folder():
    def on_folder(name):
        made = doc("PersistentVolumeClaim", name, "shop", spec=SIZE)
        made["metadata"]["annotations"] = {FOLDER: "/srv/shop", FOLDER_NODE: "pi"}
        return made

    core, mount = "/api/v1/namespaces/shop", {"persistentVolumeClaim": {"claimName": "x"}}
    replica = {"apiVersion": "edgek.dev/v1", "kind": "VolumeReplica", "metadata": {"name": "x"}}
    replica["spec"] = {"claimName": "x"}
    async with cluster() as it:
        await it.put(on_folder("x"))
        for method, path, body in (
            ("POST", f"{core}/persistentvolumeclaims", on_folder("y")),
            ("DELETE", f"{core}/persistentvolumeclaims/x", None),
            ("POST", f"{core}/pods", pod("p", volumes=[{"name": "v", **mount}])),
            ("POST", f"{NATIVE}/namespaces/shop/volumereplicas", replica),
        ):  # fmt: skip
            assert await it.code("ed", method, path, body) == 403, (method, path)
        for method, action in (*ROUTES[3:], ("POST", "move")):
            path = f"{NATIVE}/volumes/{action}?claim=x&namespace=shop"
            assert await it.code("ed", method, path) == 403, (method, action)


async def test_only_who_may_dismiss_a_claims_losses_marks_it_as_an_inbox():
    merge = {"content-type": "application/merge-patch+json"}
    folder = doc("PersistentVolumeClaim", "folder", "shop", spec=SIZE)
    folder["metadata"]["annotations"] = {FOLDER: "/srv/shop", FOLDER_NODE: "pi"}
    mount = {"name": "v", "persistentVolumeClaim": {"claimName": "scripts"}}
    async with cluster() as it:
        plain = (doc("PersistentVolumeClaim", name, "shop", spec=SIZE) for name in ("x", "scripts"))
        await it.put(folder, *plain, pod("agent", hostNetwork=True, volumes=[mount]))
        for user, name, code in (
            ("ed", "x", 200),
            ("vera", "x", 403),
            ("ed", "folder", 403),
            ("ed", "scripts", 403),
            ("", "folder", 200),
        ):
            path = f"/api/v1/namespaces/shop/persistentvolumeclaims/{name}"
            for marks in ({INBOX: "true"}, {DISMISSED: "2026-01-01T00:00:00Z"}):
                change = {"metadata": {"annotations": marks}}
                assert await it.code(user, "PATCH", path, change, **merge) == code, (user, name)
