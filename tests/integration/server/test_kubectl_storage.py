"""Real kubectl with claims, volumes and storage classes."""

import re

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Allocate
from tests.support.objects.storagekit import claim_yaml, class_yaml, volume_yaml
from tests.support.server.kubectl import kubectl, pytestmark  # noqa: F401


async def test_storage_kinds(kubectl):  # noqa: F811
    assert re.search(r"local \(default\) +edgek.dev/local.*<built-in>", await kubectl("get", "sc"))
    assert "<built-in>" in await kubectl("get", "sc", "local-path")
    assert "IsDefaultClass" in await kubectl(
        "get", "--raw", "/apis/edgek.dev/v1/describe/StorageClass/-/local"
    )
    marked = "{.metadata.annotations.storageclass\\.kubernetes\\.io/is-default-class}"
    assert await kubectl("get", "sc", "local", f"-o=jsonpath={marked}") == "true"
    listed = await kubectl("get", "sc", f"-o=jsonpath={{range .items[*]}}{marked};{{end}}")
    assert listed == "true;;"
    assert re.search(r"IsDefaultClass: +Yes", await kubectl("describe", "sc"))
    await kubectl("delete", "sc", "--all")
    kubectl.manifest.write_text(class_yaml("local"))
    assert "created" in await kubectl("create", "-f", str(kubectl.manifest))
    kubectl.manifest.write_text(
        "---\n".join([class_yaml("local-path"), volume_yaml(), claim_yaml()])
    )
    file, disk = str(kubectl.manifest), ObjectKey("PersistentVolume", "", "disk")
    assert "local-path created" in await kubectl("apply", "-f", file)
    ref = {"namespace": "default", "name": "gone", "uid": "u"}
    await kubectl.world.store.commit([Allocate(disk, {"spec.claimRef": ref})])
    await kubectl("apply", "-f", file)
    await kubectl("apply", "--server-side", "-f", file)
    tables = await kubectl("get", "sc,pv,pvc")
    assert tables.count("local-path") == 1
    assert re.search(r"disk +1Gi +RWO +Retain +Pending +default/gone", tables)
    assert "/srv/disk" in await kubectl("describe", "-f", file)
    await kubectl("patch", "pv", "disk", "-p", '{"spec":{"claimRef":null}}')
    assert "claimRef" not in kubectl.world.store.get(disk)["spec"]
    await kubectl("delete", "--wait=false", "-f", file)
    assert re.search(r"data +Terminating", await kubectl("get", "pvc"))
