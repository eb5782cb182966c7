"""The restore points, replicas, backups and kit of a release come back. It is one story.

The release protects two projects: blog on cellar and shop on attic, each with a replica on the
other host, and with a backup on attic. Each has a point of its owner, and an undone second version.
After the previous release, cellar is upgraded first, so that each version serves the other's
project, and attic later. After an earlier one, both are stopped and then upgraded.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from edgek.api.levels import LEVEL_MIN
from edgek.host.install import sample
from tests.installed.conftest import RUNNING
from tests.installed.harness import environments, releases
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support import release
from tests.support.pods import archives
from tests.support.polling import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1800),
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]

HOMES = {"blog": "cellar", "shop": "attic"}
FIRST, UNDONE = "localhost/ledger:1", "localhost/ledger:2"
KIT = "/root/kit.txt"
REPOSITORY, RELEASED_REPOSITORY = "/srv/backups", "/srv/released-backups"
STORED = (
    "deployments,pods,secrets,pvc,pv,volumereplicas,workloadpolicies,replicapolicies,"
    "backupschedules,restorepoints,projecthistories"
)


class ReleasedPair(NamedTuple):
    cellar: Host
    attic: Host
    own_points: dict[str, str]  # By project, the point that has only the row "first".
    released_backups: dict[str, str]  # By project, the backup that the release has made.
    released_histories: dict[str, dict]  # by project, as the release has listed them

    def home(self, project: str) -> Host:
        return getattr(self, HOMES[project])

    def other(self, project: str) -> Host:
        return self.attic if self.home(project) is self.cellar else self.cellar


def ask(host: Host, command: str) -> dict:
    return json.loads(host.run(f"edgek {command} -o json"))


def compose(host: Host, project: str, words: str) -> str:
    return host.run(f"cd /home/apps/{project}; edgek compose {words} 2>&1")


def write(host: Host, project: str, row: str) -> None:
    compose(host, project, f"exec -T app sh -c 'echo {row} | tee -a /data/rows /cache/rows'")


def rows(host: Host, project: str) -> list[str]:
    """Return the rows that the service sees, which its folder and its volume must both have."""
    in_folder = compose(host, project, "exec -T app cat /data/rows")
    assert compose(host, project, "exec -T app cat /cache/rows") == in_folder
    return in_folder.split()


def images(host: Host, project: str) -> set[str]:
    """Return the images of the pods that are not being deleted."""
    pods = host.get(f"pods -n {project}")["items"]
    live = (pod for pod in pods if not pod["metadata"].get("deletionTimestamp"))
    return {pod["spec"]["containers"][0]["image"] for pod in live}


def points_in(host: Host, project: str, store: str) -> list[dict]:
    """Return the project's points in a store, oldest first. A busy host may list them late."""
    found: list[dict] = []

    def are_listed() -> bool:
        listed = ask(host, f"project history {project}")["otherItems"]
        found.extend(item for item in listed if item["store"] == store)
        return bool(found)

    until(are_listed, f"the {store} of {project}", PATIENCE_S)
    return found


def replicate(site: ReleasedPair, project: str, word: str) -> None:
    """Have the service write a file, and wait until a pass of the replica has had it."""
    compose(site.home(project), project, f"exec -T app touch /data/{word}")
    keeper = site.other(project)
    until(
        lambda: keeper.attempt(f"find /var/lib/edgek -name {word}").stdout,
        "the replica",
        PATIENCE_S,
    )
    seen = points_in(keeper, project, "replica")[-1]["takenAt"]
    until(
        lambda: points_in(keeper, project, "replica")[-1]["takenAt"] > seen,
        "its next pass",
        PATIENCE_S,
    )


def back_up(host: Host, request: str) -> None:
    def has_run() -> bool:
        status = host.get("backupschedule/offsite").get("status", {})
        return (status.get("request"), status.get("phase")) == (request, "Succeeded")

    host.run(f"edgek annotate backupschedule/offsite edgek.dev/run={request} --overwrite")
    until(has_run, "the backup", PATIENCE_S)


def protect(site: ReleasedPair) -> None:
    target = f"sftp:pi@{site.attic.address}:{REPOSITORY}"
    site.cellar.run(f"edgek protect --to {target} --kit {KIT} --yes", timeout_s=600)


def lasting(site: ReleasedPair) -> dict[str, object]:
    """Return what an upgrade alone must not change."""
    objects = site.attic.get(f"{STORED} -A")["items"]
    return {
        **{it["metadata"]["uid"]: (it.get("spec"), it.get("data")) for it in objects},
        "containers": (site.cellar.workloads(), site.attic.workloads()),
        "repository": site.attic.run(f"find {REPOSITORY} -type f ! -path '*/locks/*' | sort"),
    }


def start_project(host: Host, project: str) -> None:
    service = {
        "image": FIRST,
        "init": True,
        "restart": "unless-stopped",
        "entrypoint": ["sleep", "9999"],
        "volumes": ["./data:/data", "cache:/cache"],
    }
    extension = {"nodeName": HOMES[project], "replica": {"interval": "10s"}}
    file = {"services": {"app": service}, "volumes": {"cache": {}}, "x-edgek": extension}
    host.run(
        f"mkdir -p /home/apps/{project}/data; cat > /home/apps/{project}/compose.yaml",
        json.dumps(file),
    )
    host.run(f"edgek host folder /home/apps/{project} --keep-owners --trust-edgek")
    compose(host, project, "up -d --wait")


def undo_a_second_version(host: Host, project: str) -> None:
    """Leave the file naming an image that has written a row and was undone."""
    host.run(f"sed -i 's|{FIRST}|{UNDONE}|' /home/apps/{project}/compose.yaml")
    compose(host, project, "up -d")
    until(lambda: images(host, project) == {UNDONE}, "the second version", PATIENCE_S)
    host.run(f"edgek wait --for=condition=Ready pods --all -n {project} --timeout=120s")
    write(host, project, "undone")
    until(
        lambda: not host.attempt(f"edgek rollout accept deploy/app -n {project}").returncode,
        "its probation",
        PATIENCE_S,
    )
    host.run(f"edgek project restore {project} --before-update --yes")
    host.run(f"edgek project dismiss {project}")


@pytest.fixture(scope="module", params=release.since(release.LEVEL_5))
def commit(request) -> str:
    return request.param


@pytest.fixture(scope="module")
def released(boot, commit) -> Iterator[tuple[Host, Host]]:
    """Two members that run the release. root on cellar can log in as pi on attic."""
    cellar, attic = boot("cellar", ssh=True), boot("attic", ssh=True)
    for host in (cellar, attic):
        shutil.copy(shutil.which("restic"), host.path("/usr/bin/restic"))
    releases.install(cellar, commit)
    releases.install(attic, commit, "--join -", cellar.run("edgek token create"))
    key = cellar.run("ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/*.pub")
    attic.run(f"useradd -m pi; install -d -o pi -m 700 /home/pi/.ssh {REPOSITORY}")
    attic.run("runuser -u pi -- tee /home/pi/.ssh/authorized_keys", key)
    for image in (FIRST, UNDONE):
        cellar.path("/root/image.tar").write_bytes(archives.docker(image, layer=sample.root_tar()))
        cellar.run("edgek image import image.tar")
    yield cellar, attic
    while RUNNING:  # The next release's hosts have the same names.
        RUNNING.pop().down()


@pytest.fixture(scope="module")
def site(released) -> ReleasedPair:
    site = ReleasedPair(*released, {}, {}, {})
    for project in HOMES:
        host = site.home(project)
        start_project(host, project)
        write(host, project, "first")
        site.own_points[project] = ask(host, f"project snapshot {project}")["point"]["name"]
        write(host, project, "second")
        undo_a_second_version(host, project)
        write(host, project, "third")
    protect(site)
    for project in HOMES:
        site.released_backups[project] = points_in(site.attic, project, "backup")[-1]["name"]
        replicate(site, project, "released")
        site.released_histories[project] = ask(site.attic, f"project history {project}")
    site.attic.run(
        f"cp -a {REPOSITORY} {RELEASED_REPOSITORY}; cat > {KIT}", site.cellar.run(f"cat {KIT}")
    )
    return site


def test_the_first_upgrade_changes_nothing_and_the_replicas_go_on(site, commit):
    before = lasting(site)
    if commit == release.LIVE:
        environments.upgrade(site.cellar)
    else:
        releases.upgrade_stopped(site.cellar, site.attic)
    for project in HOMES:
        replicate(site, project, "mixed")
    assert lasting(site) == before
    releases.assert_nothing_is_above(LEVEL_MIN, site.cellar)


@pytest.mark.parametrize("project", HOMES)
def test_the_history_has_what_the_release_lists(site, project):
    new, old = ask(site.cellar, f"project history {project}"), site.released_histories[project]
    assert old.keys() <= new.keys()
    assert len(old["items"]) == 3, "the owner's, and those before the update and the restore"
    for theirs, ours in zip(old["items"], new["items"], strict=True):
        assert theirs.keys() <= ours.keys()
        for key in ("name", "takenAt", "reason", "claims", "versions"):
            assert ours[key] == theirs[key]
    assert site.released_backups[project] in {
        p["name"] for p in points_in(site.cellar, project, "backup")
    }


def test_both_hosts_back_up_into_the_repository_and_the_kit_stays(site):
    for project in HOMES:
        write(site.home(project), project, "mixed")
    back_up(site.cellar, "mixed")
    protect(site)
    assert site.cellar.run(f"cat {KIT}") == site.attic.run(f"cat {KIT}")
    releases.assert_nothing_is_above(LEVEL_MIN, site.attic)


@pytest.mark.parametrize("project", HOMES)
def test_each_host_restores_the_project_on_the_other(site, project):
    home, other = site.home(project), site.other(project)
    newest = points_in(other, project, "backup")[-1]["name"]
    other.run(f"edgek project restore {project} {newest} --file cache:rows --to /root/{project}")
    assert other.run(f"cat /root/{project}/rows").split() == ["first", "second", "third", "mixed"]
    other.run(f"edgek project restore {project} {site.own_points[project]} --yes")
    assert rows(home, project) == ["first"]
    other.run(f"edgek project restore {project} {newest} --yes")
    assert rows(home, project) == ["first", "second", "third", "mixed"]
    other.run(f"edgek project dismiss {project}")
    releases.assert_nothing_is_above(LEVEL_MIN, other)


def test_the_undone_image_stays_off_the_data_after_the_last_upgrade(site, commit):
    if commit == release.LIVE:
        environments.upgrade(site.attic)
    for project in HOMES:
        home = site.home(project)
        compose(home, project, "down")
        compose(home, project, "up --no-retry -d")
        home.run(f"edgek wait --for=condition=Available deploy/app -n {project} --timeout=120s")
        assert images(home, project) == {FIRST}
    releases.assert_nothing_is_above(LEVEL_MIN, site.attic)


def test_the_points_and_the_backup_of_the_release_are_restored(site):
    cellar = site.cellar
    points = ask(cellar, "project history blog")["items"]
    undone = next(point["name"] for point in points if point["reason"] == "BeforeRestore")
    cellar.run(f"edgek project restore blog {undone} --file ./data/rows --to /root/undone")
    assert cellar.run("cat /root/undone/rows").split() == ["first", "second", "undone"]
    cellar.run(f"edgek project restore blog {site.own_points['blog']} --yes")
    assert rows(cellar, "blog") == ["first"]
    cellar.run(f"edgek project restore blog {site.released_backups['blog']} --yes")
    assert rows(cellar, "blog") == ["first", "second", "third"]
    assert images(cellar, "blog") == {FIRST}


def test_the_replica_that_the_release_began_takes_over(site):
    attic = site.attic
    replicate(site, "blog", "upgraded")
    site.cellar.cut_power()
    plan = "edgek node failover cellar --dry-run"
    until(lambda: not attic.attempt(plan).returncode, "the loss of cellar", PATIENCE_S)
    attic.run("edgek node failover cellar --yes")
    read = "edgek exec -n blog deploy/app -- cat /data/rows /cache/rows"
    wanted = ["first", "second", "third"] * 2
    until(lambda: attic.attempt(read).stdout.split() == wanted, "blog on attic", PATIENCE_S)


def test_the_kit_of_the_release_restores_its_repository_on_a_bare_host(site, boot):
    site.attic.run("systemctl stop edgek")
    site.attic.run(f"rm -r {REPOSITORY}; mv {RELEASED_REPOSITORY} {REPOSITORY}")
    bare = boot("bare", ssh=True)
    shutil.copy(shutil.which("restic"), bare.path("/usr/bin/restic"))
    environments.install(bare)
    bare.run(f"cat > {KIT}", site.attic.run(f"cat {KIT}"))
    bare.run(f"edgek restore --kit {KIT} --yes", timeout_s=600)
    for project in HOMES:
        assert rows(bare, project) == ["first", "second", "third"]
        assert UNDONE in bare.run(f"cat /home/apps/{project}/compose.yaml")
        assert images(bare, project) == {FIRST}
