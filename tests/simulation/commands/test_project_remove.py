"""`edgek project remove`."""

import re

import pytest

from edgek.api.meta import ObjectKey
from edgek.api.stored import project_record
from edgek.cluster.store.api import Create
from edgek.sources.filedrop import records
from edgek.sources.filedrop.core import Applied
from tests.simulation.cluster import manifests
from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.commands.world import grant
from tests.simulation.storage import drive

REMOVE = "edgek project remove shop --yes"


def test_the_volume_and_the_copies_go_to_the_trash_and_the_folder_stays(site):
    shop = site.shop
    shop.write()
    db, files, replicated = shop.data("db"), shop.data(FILES), shop.kept_in("/replica-")
    snapshots = [writes for place, writes in shop.places().items() if "/snapshot-" in place]
    backups = shop.kept_in("repository/")

    said = site.run(REMOVE)

    assert not shop.objects()
    assert not shop.containers()
    trash = {place: writes for place, writes in shop.places().items() if "/trash/" in place}
    assert db <= shop.kept_in("n1/state/volumes/.edgek/trash/")
    assert all(writes in trash.values() for writes in snapshots)
    assert replicated <= {n for place in trash if not place.startswith("n1/") for n in trash[place]}
    assert not shop.kept_in("/volumes/pvc-")
    assert not shop.kept_in("/copies/")
    assert files <= drive.read(shop.folder("n1") / "files")
    assert (shop.folder("n1") / "compose.yaml").read_text() == COMPOSE_FILE
    assert shop.kept_in("repository/") == backups
    site.run(re.findall("edgek volume undelete .* --entry .*", said)[0])
    assert db <= shop.data("db")


def test_a_point_is_deleted_only_after_the_claims_have_taken_its_data_to_the_trash(site):
    shop, left = site.shop, []

    def note_claims(obj, _):
        is_point = obj.key == ObjectKey("RestorePoint", "shop", site.point)
        if is_point and (obj.metadata.deletion_timestamp or not shop.names("RestorePoint")):
            left.append(shop.names("PersistentVolumeClaim") + shop.names("PersistentVolume"))

    site.world.agents[0].cache.observe(note_claims)

    site.run(REMOVE)

    assert left
    assert not any(left)


def test_a_folders_newest_data_stays_in_an_ordinary_volume_whatever_its_policy(site):
    shop = site.shop
    site.run(f"edgek volume move db {FILES} n2 -n shop")
    site.wait(shop.running)
    shop.write()
    newest, directory, volume = shop.data(FILES), shop.directory(FILES), shop.volume(FILES).key.name
    policy = """-p '{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}'"""
    site.run(f"edgek patch pv/{volume} {policy}")

    output = site.run(REMOVE)
    site.world.net.run(70.0)

    assert newest <= drive.read(directory)
    assert f"until you run `edgek volume purge {volume}`" in output


def test_nothing_is_removed_without_consent_or_a_name(site):
    plan = site.changes_nothing(f"{REMOVE} --dry-run")
    assert "the volume db, the data of 1 restore point, the data of 2 replicas" in plan
    assert "Its newest backup is of" in plan
    site.refuses("edgek project remove shop", "there is no terminal to ask")
    site.refuses("edgek project remove shop", "nothing was changed", answer=lambda: "n")
    site.refuses("edgek project remove --yes", "with --yes, name the project")
    site.refuses("edgek project remove sho --yes", "there is no project")


def test_a_project_that_changes_during_the_question_stays(site):
    def agree_later():
        site.run("edgek project snapshot shop")
        return "y"

    result = site.attempt("edgek project remove shop", answer=agree_later)

    assert "has just changed" in result.failure
    assert site.shop.running()
    assert len(site.shop.names("RestorePoint")) == 2


def test_what_the_file_did_not_make_or_calls_external_stays_with_its_replica(site):
    shop = site.shop
    site.run("edgek volume clone db mine -n shop")
    site.run("edgek create configmap notes --from-literal a=b -n shop")
    site.up(COMPOSE_FILE.replace("  db:\n", "  db: {external: true}\n"))
    db, mine = shop.data("db"), shop.data("mine")
    replicas = {
        obj.key.name
        for obj in shop.objects()
        if obj.KIND == "VolumeReplica" and obj.spec.claim_name != FILES
    }

    for _ in range(2):  # The second run no longer has the recorded file.
        site.attempt(REMOVE)

        assert shop.names("PersistentVolumeClaim") == ["db", "mine"]
        assert not shop.containers()
        assert db <= shop.data("db")
        assert mine == shop.data("mine")
        assert not any(obj.metadata.deletion_timestamp for obj in shop.objects())
        assert "notes" in shop.names("ConfigMap")
        assert replicas
        assert replicas <= set(shop.names("VolumeReplica"))


def test_a_volume_that_a_person_made_stays_after_its_claim(site):
    volume = manifests.static_volume("films", "films")
    volume["spec"]["claimRef"] = {"namespace": "shop", "name": "films"}
    site.world.operators.apply(site.world.agents[0], volume)

    site.run(REMOVE)

    assert site.shop.names("PersistentVolume") == ["films"]


def test_a_namespace_that_a_schedule_names_stays(site):
    names = """-p '{"spec": {"namespaces": ["shop", "shop-two"]}}'"""
    site.run(f"edgek patch backupschedule/nightly {names}")

    site.run(REMOVE)

    assert site.shop.names("Namespace") == ["shop"]
    assert not site.shop.names("PersistentVolumeClaim")


@pytest.mark.parametrize(
    ("before", "why"),
    [
        ("edgek create deployment tool --image sound:1 -n shop", "also has deployment/tool"),
        ("edgek run tool --image sound:1 -n shop", "also has pod/tool"),
        (f"edgek annotate namespace/shop {project_record.MOVING}=x", "`edgek adopt` is moving"),
        ("edgek project restore shop {point} --yes", "lacks writes"),
    ],
    ids=["a deployment", "a pod", "an adoption", "rewound writes"],
)
def test_a_project_that_is_not_at_rest_or_not_alone_is_refused(site, before, why):
    site.run(before.format(point=site.point))
    site.world.net.run(5.0)

    site.refuses(REMOVE, why)


def test_a_namespace_without_a_compose_file_is_refused(site):
    site.run("edgek create namespace plain")
    site.run("edgek create configmap notes --from-literal a=b -n plain")

    site.refuses("edgek project remove plain --yes", "nothing in the namespace plain is from")


def test_it_is_refused_while_the_host_of_a_replica_is_away(site):
    (host,) = {place.partition("/")[0] for place in site.shop.places() if "/replica-" in place}
    site.switch_off(host)

    site.refuses(REMOVE, f"{host} has data or services of shop, and is away")


def test_a_host_that_has_nothing_of_it_may_be_away(site):
    (host,) = site.world.machines.keys() - {p.partition("/")[0] for p in site.shop.places()}
    site.switch_off(host)

    site.run(REMOVE)

    assert not site.shop.names("PersistentVolumeClaim")


def test_it_is_refused_while_a_file_delivers_the_project(site):
    def deliver(project):
        applied = Applied(f"{project}.yaml", "", "", {ObjectKey("Secret", project, "key"): "1"})
        record = Create(records.key_of("n3", applied.file), records.document("n3", applied))
        site.world.agents[0].commit(record, who="filedrop")

    deliver("shop-two")
    site.changes_nothing(f"{REMOVE} --dry-run")
    deliver("shop")

    site.refuses(REMOVE, "shop.yaml in the manifests folder of n3 delivers shop")


@pytest.mark.parametrize("command", ["snapshot shop", "restore shop {point} --yes"])
def test_it_is_refused_while_a_snapshot_or_a_restore_is_under_way(site, command):
    site.world.machines["n1"].sync_s = 8.0  # Its disk is slow.
    begun = site.attempt(f"edgek project {command.format(point=site.point)} --timeout 1s", on="n2")
    assert "timed out" in begun.failure

    failure = site.attempt(REMOVE, on="n2").failure

    assert "nothing was removed" in failure
    assert "under way" in failure or "replaced" in failure
    assert site.shop.names("Deployment") == ["app"]
    assert site.shop.data()


def test_only_the_grants_that_nothing_else_needs_are_offered(site):
    shop, machine = site.shop, site.world.machines["n1"]
    shared = manifests.daemon_set("tool")
    volumes = [{"name": "media", "hostPath": {"path": f"{shop.path}/media/films"}}]
    shared["spec"]["template"]["spec"] |= {"volumes": volumes, "nodeSelector": {"no": "host"}}
    site.world.operators.apply(machine.agent, shared)
    granted = (f"{shop.path}/files", f"{shop.path}/media", site.other.path, f"{shop.path}2")
    machine.grants = tuple(map(grant, granted))
    site.world.stop(machine, power=False)
    site.switch_on("n1")

    grants = site.read(f"{REMOVE} --dry-run")["grants"]

    assert grants == [{"node": "n1", "path": f"{shop.path}/files"}]
