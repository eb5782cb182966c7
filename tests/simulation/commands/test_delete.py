"""`edgek delete` of claims, volumes, replicas, namespaces and schedules, and `apply --prune`."""

import json

from tests.simulation.cluster import manifests
from tests.simulation.commands.site import FILES
from tests.simulation.storage import drive


def test_a_claim_goes_to_the_trash_only_once_nothing_uses_it(site):
    shop = site.shop
    site.changes_nothing("edgek delete pvc/db -n shop --dry-run")

    site.run("edgek delete pvc/db -n shop --wait=false")
    site.world.net.run(20.0)
    shop.write()
    db = shop.data("db")

    assert shop.running()
    assert db
    site.run("edgek delete deploy/app -n shop")
    site.wait(lambda: db <= shop.kept_in("n1/state/volumes/.edgek/trash/"))
    assert shop.names("PersistentVolumeClaim") == [FILES]


def test_a_bound_volume_outlasts_its_deletion(site):
    shop = site.shop
    db = shop.data("db")

    site.run(f"edgek delete pv/{shop.volume('db').key.name} --wait=false")
    site.world.net.run(30.0)

    assert shop.running()
    assert db <= shop.data("db")


def test_a_namespace_takes_its_volume_to_the_trash_and_leaves_the_folder(site):
    shop = site.shop
    shop.write()
    db, files = shop.data("db"), shop.data(FILES)

    site.run("edgek delete namespace shop")

    site.wait(lambda: db <= shop.kept_in("/trash/"))
    assert not shop.containers()
    assert not shop.names("PersistentVolumeClaim")
    assert files <= drive.read(shop.folder("n1") / "files")


def test_all_means_one_namespace(site):
    written = site.shop.data()

    site.run("edgek delete deploy,pvc --all -n shop")

    assert not site.shop.names("PersistentVolumeClaim")
    assert not site.shop.containers()
    site.wait(lambda: written <= site.shop.kept_in("/trash/") | site.shop.kept_in("/shop/files"))


def test_deleting_by_the_compose_file_keeps_the_data(site):
    written = site.shop.data()

    site.run(f"edgek delete -f {site.shop.path}")

    assert not site.shop.containers()
    assert written <= site.shop.data()


def test_the_backups_outlast_their_schedule(site):
    saved = site.shop.kept_in("repository/")

    site.run("edgek delete backupschedule/nightly")
    site.world.net.run(30.0)

    assert site.shop.kept_in("repository/") == saved


def test_pruning_keeps_a_claim_with_data(site):
    file = f"{drive.FOLDERS}/tool.yaml"
    docs = [manifests.claim("tool", "tool"), manifests.deployment("tool", "tool", "sound:1")]
    docs.append({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "tool"}})

    def apply(*items):
        for doc in items:
            doc["metadata"]["namespace"] = "shop"
        site.shop.folder("n1", file).write_text("\n---\n".join(map(json.dumps, items)))
        return site.run(f"edgek apply -f {file} -n shop --prune")

    apply(*docs)
    site.wait(lambda: len(site.shop.running()) == 2)
    written = site.shop.data() | site.shop.write()

    apply(docs[-1])
    site.world.net.run(20.0)

    assert site.shop.names("Deployment") == ["app"]
    assert written <= site.shop.data()
