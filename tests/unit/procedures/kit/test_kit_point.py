"""Which point in time each project comes from when the kit starts a site again."""

import pytest

from edgek.api.stored import project_record
from edgek.cli.console import Terminal
from edgek.client.console import Undecided
from edgek.client.failure import Failure
from edgek.procedures.backups.archive import Backup
from edgek.procedures.kit import kit_point, restore, unfinished
from edgek.procedures.kit.kits import Kit

KIT = Kit("/repository", "offsite", "ours", {})


@pytest.fixture(autouse=True)
def sites_by_name(monkeypatch):
    monkeypatch.setattr(kit_point, "site_of", lambda backup: backup.authority["site"])


def doc(kind, name, namespace="", **spec):
    return {"kind": kind, "metadata": {"name": name, "namespace": namespace}, "spec": spec}


class Source:
    """A repository in which each object, volume and image tells the number of its point."""

    def __init__(self):
        self.listing, self.backups, self.reads = [], {}, []

    def add(self, *claims, lacks=(), cluster="one", site="ours", images=()):
        """Add a point with the claims PROJECT/NAME. `images` has each project's imported one."""
        id_ = f"{len(self.listing):08}"
        projects = {claim.partition("/")[0] for claim in claims}
        objects = [doc("User", "ann"), *(doc("Namespace", name) for name in projects)]
        objects += (doc(*project_record.key_of(name)[::2], "kube-system") for name in projects)
        volumes = []
        for project, name in (claim.split("/") for claim in claims):
            volume = f"pvc-{name}-{cluster}"
            objects.append(doc("PersistentVolumeClaim", name, project, volumeName=volume))
            objects.append(doc("PersistentVolume", volume, claimRef={"namespace": project}))
            if f"{project}/{name}" not in lacks:
                item = {"name": volume, "namespace": project, "claim": name, "node": "cellar"}
                volumes.append(item | {"snapshot": f"{name}@{id_}"})
        saved = {}
        for project, name in dict(images).items():
            objects.append(doc("Deployment", "web", project, image=name))
            saved[name] = {"name": name, "id": id_, "snapshot": f"image@{id_}"}
        missing = {f"claim {claim}: gone": {"namespace": claim.split("/")[0]} for claim in lacks}
        objects = [each | {"point": int(id_)} for each in objects]
        parts = objects, list(saved.values()), volumes, list(missing), missing
        self.backups[id_] = Backup({"node": f"host-of-{cluster}"}, {"site": site}, *parts)
        point = {
            "id": id_,
            "time": f"2026-12-01T00:{len(self.listing) // 60:02}:{len(self.listing) % 60:02}Z",
            "cluster": cluster,
            "schedule": "offsite",
            "complete": not lacks,
            "projects": projects - {claim.split("/")[0] for claim in lacks},
            "claims": [v | {"claim": f"{v['namespace']}/{v['claim']}"} for v in volumes],
            "images": [{"image": id_, "snapshot": f"image@{id_}"}] if saved else [],
        }
        self.listing.append(point)
        return point, self.backups[id_]

    def points(self):
        return self.listing

    def contents(self, id_):
        self.reads.append(int(id_))
        return self.backups[id_]


def chosen(source, wanted=None):
    return kit_point.choose(KIT, source, wanted).backup


def data(backup):
    """Return the number of the point that each claim's data is of."""
    return {item["claim"]: int(item["snapshot"].partition("@")[2]) for item in backup.volumes}


def objects_of(backup, number):
    return {each["metadata"]["name"] for each in backup.objects if each["point"] == number}


def test_only_the_project_that_the_newest_point_lacks_in_part_is_older():
    source = Source()
    source.add("blog/posts", "photos/db", "photos/files", "gone/old")
    for _ in range(700):
        source.add("blog/posts", "photos/db", "photos/files", "new/notes", lacks=["photos/files"])
    backup = chosen(source)
    assert data(backup) == {"posts": 700, "notes": 700, "db": 0, "files": 0}
    record = project_record.key_of("photos").name
    assert objects_of(backup, 0) == {"photos", record, "db", "files", "pvc-db-one", "pvc-files-one"}
    assert not objects_of(backup, 0) & objects_of(backup, 700)
    assert (backup.missing, source.reads) == ([], [700, 0])
    assert data(chosen(source, "00000700")) == {"posts": 700, "notes": 700, "db": 700}


def test_a_complete_point_takes_one_read():
    source = Source()
    for cluster in ("one", "one", "two", "two"):
        source.add("blog/posts", cluster=cluster)
    assert (data(chosen(source)), source.reads) == ({"posts": 3}, [3])


def test_each_project_has_its_own_newest_whole_point_of_this_site():
    source, claims = Source(), ("a/one", "b/two", "c/three")
    source.add(*claims)
    source.add(*claims, lacks=["a/one"])
    source.add(*claims, cluster="theirs", site="another")
    source.add(*claims, lacks=["a/one", "b/two"], cluster="restored")
    source.add(*claims, cluster="theirs", site="another")
    assert data(chosen(source)) == {"one": 0, "two": 1, "three": 3}


def test_a_project_that_was_never_whole_gets_what_there_is():
    source = Source()
    source.add("blog/posts", "photos/db", "photos/files", lacks=["photos/files"])
    backup = chosen(source)
    assert (data(backup), len(backup.missing)) == ({"posts": 0, "db": 0}, 1)


def test_a_part_that_was_removed_from_the_repository_is_lacking_too():
    source = Source()
    source.add("blog/posts", "photos/files")
    point, _ = source.add("blog/posts", "photos/files")
    point.update(complete=False, claims=point["claims"][:1])
    assert data(chosen(source)) == {"posts": 1, "files": 0}


def test_a_lost_volume_of_a_deleted_claim_takes_no_project_back():
    source = Source()
    source.add("blog/posts")
    source.add("blog/posts", lacks=["blog/deleted"])
    assert data(chosen(source)) == {"posts": 1}


def test_a_volume_that_has_gone_to_another_project_stays_with_that():
    source = Source()
    source.add("a/disk")
    source.add("b/disk", "a/other", lacks=["a/other"])
    assert [item["namespace"] for item in chosen(source).volumes] == ["b"]


def test_an_older_project_has_its_older_image_unless_another_uses_that_name():
    source, claims = Source(), ("a/one", "b/two", "c/three")
    images = {"a": "localhost/own:1", "b": "localhost/shared:1", "c": "localhost/shared:1"}
    source.add(*claims, images=images)
    source.add(*claims, images=images, lacks=["a/one", "b/two"])
    restored = chosen(source).images
    assert {item["name"]: int(item["id"]) for item in restored} == {images["a"]: 0, images["b"]: 1}
    assert len({item["path"] for item in restored}) == 2


def test_a_missing_image_comes_from_another_point_and_the_data_is_the_newest():
    source, name = Source(), "localhost/own:1"
    source.add("blog/posts", images={"blog": name})
    point, backup = source.add("blog/posts")
    point["complete"] = False
    backup.objects.append(doc("Image", "own") | {"spec": {"name": name, "id": "00000000"}})
    backup.objects[-1]["spec"]["architecture"] = "arm64"
    backup.missing.append(problem := f"image {name}: no node has it")
    backup.missing_facts[problem] = {"image": name}
    backup = chosen(source)
    assert (data(backup), backup.missing) == ({"posts": 1}, [])
    assert [item["snapshot"] for item in backup.images] == ["image@00000000"]


def test_another_sites_points_are_not_taken():
    source = Source()
    source.add("blog/posts", site="another")
    with pytest.raises(Failure, match="backup of the kit's site"):
        chosen(source)


def two_at_once():
    source = Source()
    for cluster in ("old", "new", "new", "old"):
        source.add("blog/posts", cluster=cluster)
    return source


def test_a_script_is_refused_if_two_clusters_have_run_at_the_same_time(monkeypatch):
    monkeypatch.setattr(restore, "_this_agent", lambda _: {"cluster": "bare"})
    monkeypatch.setattr(restore, "Repository", lambda *_: two_at_once())
    monkeypatch.setattr(unfinished, "is_marked", lambda _: False)

    with pytest.raises(Undecided, match="2 clusters of this site") as refused:
        restore.plan(
            None, restore.KitRestoreOptions("kit.txt", KIT), Terminal(), yes=True, dry_run=False
        )

    for cluster in ("old", "new"):
        assert f"host-of-{cluster}" in refused.value.hint
        assert f"--cluster {cluster}" in refused.value.hint


@pytest.mark.parametrize(("cluster", "number"), [("old", 3), ("new", 2)])
def test_a_chosen_cluster_is_not_asked_about_again(cluster, number):
    choice = kit_point.choose(KIT, two_at_once(), None, cluster=cluster)
    assert (data(choice.backup), choice.rivals) == ({"posts": number}, [])


def test_a_chosen_cluster_is_not_completed_with_what_the_other_has_written_since():
    source, claims = Source(), ("blog/posts", "photos/files")
    source.add(*claims, cluster="old")
    source.add(*claims, cluster="new", lacks=["photos/files"])
    source.add(*claims, cluster="old")
    source.add(*claims, cluster="new", lacks=["photos/files"])
    choice = kit_point.choose(KIT, source, None, cluster="new")
    assert data(choice.backup) == {"posts": 3, "files": 0}
    with pytest.raises(Failure, match="no backup of the cluster odl"):
        kit_point.choose(KIT, source, None, cluster="odl")


@pytest.mark.parametrize("is_given_up", [False, True])
def test_a_project_that_an_earlier_restore_has_left_waiting_comes_back(monkeypatch, is_given_up):
    system = doc("Namespace", "kube-system")
    marks = system["metadata"]["annotations"] = {}
    monkeypatch.setattr(unfinished, "_annotate", lambda _, changes: marks.update(changes))
    if not is_given_up:
        unfinished.mark(None, "cellar", ["--kit", "/kit.txt"])
    unfinished.note_left_out(None, ["photos"])
    source = Source()
    source.add("blog/posts", "photos/files", "deleted/notes")
    _, newest = source.add("blog/posts", cluster="restored")
    newest.objects.append(system)

    assert data(chosen(source)) == ({"posts": 1} if is_given_up else {"posts": 1, "files": 0})
