"""Compose projects that a release runs on granted folders come through an upgrade. It is one story.

The release makes all of them on the host pi. `shop` has a snapshot, a replica on the host attic, a
backup file and an off-site backup. `wiki` is adopted from a real Docker. `good` and `bad` are in
the probation of an update, which goes on until a test creates the file `go` in their folder.
`album` mounts a login's folder, and one that keeps its owners and has a disk below it.
The hosts of the previous release are upgraded one by one. Those of the others are stopped first.
"""

from __future__ import annotations

import json
import re
import shutil
from collections.abc import Iterator
from typing import NamedTuple

import pytest

from edgek.api import levels
from edgek.api.stored import update_record
from edgek.host.install import sample
from tests.installed.conftest import RUNNING
from tests.installed.harness import cache, environments, releases
from tests.installed.harness.host import PATIENCE_S, Host
from tests.support import release
from tests.support.polling import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git"),
    pytest.mark.skipif(not shutil.which("restic"), reason="needs restic"),
]

RELEASED = "/root/released/bin/python /root/released/bin/edgek"
CLAIM = "shop/folder-data"
SERVE = "touch /tmp/ready; exec sleep 9999"
MIGRATE = "echo migrated > /data/rows; until test -e /data/go; do sleep 1; done"
POLICY = """
apiVersion: edgek.dev/v1
kind: WorkloadPolicy
metadata: {name: probation}
spec:
  targets: {selector: {}}
  rollback: {probation: 2s, deadline: 1h, data: Restore}
"""
SCHEDULE = """
apiVersion: v1
kind: Secret
metadata: {name: offsite, namespace: kube-system}
stringData: {RESTIC_PASSWORD: horse}
---
apiVersion: edgek.dev/v1
kind: BackupSchedule
metadata: {name: offsite}
spec:
  repository: /srv/repository
  secretRef: {name: offsite}
  schedule: "0 0 29 2 *"
  namespaces: [shop]
"""
BACKUP_FILE = "/srv/site.age --passphrase-file /srv/passphrase"
BACKUPS = ("/srv/site.age", "/srv/passphrase", "/srv/released-repository")
RESTIC = "RESTIC_PASSWORD=horse restic --no-lock --no-cache -r /srv/repository"
OWNERS = "cd /srv/shop; stat -c '%n %u:%g %a' data data/rows"
IN_DOCKER = "docker inspect -f '{{.Id}} {{.State.Status}} {{.HostConfig.RestartPolicy}}' wiki-app-1"
HOME_FOLDERS = """
    useradd -mu 1000 pi; chmod 700 /home/pi
    runuser -u pi -- mkdir -p /home/pi/{login,owners/disk,spare/disk}
    for name in owners spare; do
      install -d -o pi -g pi /var/$name
      echo /var/$name /home/pi/$name/disk none bind 0 0 >> /etc/fstab
      systemctl daemon-reload; systemctl start /home/pi/$name/disk
      edgek host folder /home/pi/$name --keep-owners --trust-edgek
    done
    edgek host folder /home/pi/login
"""
ALBUM = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: app}}
spec:
  selector: {{matchLabels: {{app: album}}}}
  template:
    metadata: {{labels: {{app: album}}}}
    spec:
      nodeSelector: {{kubernetes.io/hostname: pi}}
      terminationGracePeriodSeconds: 0
      securityContext: {{runAsUser: 1000, runAsGroup: 1000}}
      containers:
        - name: app
          image: {sample.IMAGE}
          command: [sleep, "9999"]
          volumeMounts: [{{name: login, mountPath: /login}}, {{name: owners, mountPath: /owners}}]
      volumes:
        - {{name: login, hostPath: {{path: /home/pi/login}}}}
        - {{name: owners, hostPath: {{path: /home/pi/owners}}}}
"""
STORED = (
    "namespaces,deployments,replicasets,pods,services,secrets,configmaps,pvc,pv,"
    "volumereplicas,workloadpolicies,backupschedules"
)


class ReleasedProjects(NamedTuple):
    pi: Host
    attic: Host
    owners: str  # of the files of shop
    in_docker: str  # the container of wiki before its adoption


def write_project(host: Host, name: str, script: str) -> None:
    service = {
        "image": sample.IMAGE,
        "init": True,
        "restart": "unless-stopped",
        "entrypoint": ["sh", "-c", script],
        "volumes": ["./data:/data"],
        "healthcheck": {"test": ["CMD", "test", "-e", "/tmp/ready"], "interval": "5s"},
    }
    project = {"services": {"app": service}}
    if name == "shop":
        project["x-edgek"] = {"replica": {"interval": "10s"}}
    if name == "wiki":
        project["volumes"] = {"pages": {}}
        service["volumes"].append("pages:/pages")
        service["environment"] = {"TZ": "UTC"}  # 2026.12.4 cannot adopt a container that has none.
    host.run(f"mkdir -p /srv/{name}/data; cat > /srv/{name}/compose.yaml", json.dumps(project))


def start_project(host: Host, name: str) -> None:
    write_project(host, name, SERVE)
    host.run(f"cd /srv/{name}; echo A=b > .env; echo first > data/rows; chown -R 1000:1000 .")
    host.run(f"edgek host folder /srv/{name} --keep-owners --trust-edgek")
    until(lambda: "folder-data" in host.run(f"edgek apply -f /srv/{name}"), "the grant", PATIENCE_S)


def inside(host: Host, project: str, script: str) -> str:
    return host.attempt(f"edgek exec -n {project} deploy/app -- sh -c '{script}'").stdout


def await_rows(host: Host, project: str, rows: str) -> None:
    until(
        lambda: inside(host, project, "cat /data/rows") == rows,
        f"{rows!r} in {project}",
        PATIENCE_S,
    )


def write_album(host: Host, name: str, *folders: str) -> None:
    """Have album make a private file in each folder, which the login must then own."""
    for folder in folders:
        script = f"umask 077; echo pod > /{folder}/{name} && echo written"
        until(
            lambda script=script: inside(host, "album", script), f"a write to {folder}", PATIENCE_S
        )
        file = f"/home/pi/{folder}/{name}"
        assert host.run(f"stat -c %U:%G {file}; cat {file}") == "pi:pi\npod\n"


def update_state(host: Host, project: str) -> str:
    update = update_record.merged(
        host.get(f"deploy/app -n {project}")["metadata"].get("annotations", {})
    )
    return update.state if update else ""


def go_back_as_advised(host: Host, project: str) -> None:
    """Since 2026.12.4, the owner decides about a version that exits after its agent's restart."""

    def why() -> str:
        return " ".join(host.attempt(f"edgek why -n {project} deploy/app").stdout.split())

    until(lambda: "edgek on node pi restarted" in why(), "the reason for no rollback", PATIENCE_S)
    assert host.run(f"cat /srv/{project}/data/rows") == "migrated\n"
    said = host.attempt(f"edgek status {project}").stdout
    step = re.search(rf"edgek project restore {project} [\w-]+", said)
    assert step, said
    host.run(f"{step[0]} --yes")


def await_backup(host: Host, request: str | None) -> None:
    def has_run() -> bool:
        status = host.get("backupschedule/offsite").get("status", {})
        return (status.get("request"), status.get("phase")) == (request, "Succeeded")

    until(has_run, "the off-site backup", PATIENCE_S)


def replicate(site: ReleasedProjects, word: str) -> None:
    """Have shop write a file, and wait until its replica has it."""
    inside(site.pi, "shop", f"touch /data/{word}")
    search = f"find /var/lib/edgek -name {word}"
    until(lambda: site.attic.attempt(search).stdout, "a pass of the replica", PATIENCE_S)


def lasting(pi: Host) -> dict[str, object]:
    """Return what an upgrade alone must not change."""
    objects = pi.get(f"{STORED} -A")["items"]
    return {
        **{it["metadata"]["uid"]: (it.get("spec"), it.get("data")) for it in objects},
        "grants": json.loads(pi.run(f"{RELEASED} host list -o json"))["grants"],
        "containers": pi.workloads(),
        "updates": [update_state(pi, project) for project in ("good", "bad")],
        "repository": pi.run("find /srv/repository -type f ! -path '*/locks/*' | sort"),
        "folders": pi.run("find /srv/{wiki,good,bad} -printf '%p %U:%G %m %s\n' | sort"),
    }


def copy(source: Host, target: Host, *paths: str) -> None:
    for path in paths:
        cache.sh("cp", "-a", source.path(path), target.path(path))


def boot_with_restic(boot, name: str, docker: bool = False) -> Host:
    host = boot(name, docker=docker)
    shutil.copy(shutil.which("restic"), host.path("/usr/bin/restic"))
    return host


@pytest.fixture(scope="module", params=release.since(release.LEVEL_4))
def commit(request) -> Iterator[str]:
    """The release. The next one's hosts have the same names."""
    yield request.param
    while RUNNING:
        RUNNING.pop().down()


@pytest.fixture(scope="module")
def released(boot, commit) -> tuple[Host, Host]:
    """Two members that run the release. pi keeps its command, to list the grants."""
    pi, attic = boot_with_restic(boot, "pi", docker=True), boot_with_restic(boot, "attic")
    releases.install(pi, commit)
    releases.install(attic, commit, "--join -", pi.run("edgek token create"))
    cache.sh("cp", "-a", environments.released_environment(commit), pi.path("/root/released"))
    return pi, attic


@pytest.fixture(scope="module")
def site(released) -> ReleasedProjects:
    pi, attic = released
    pi.path("/root/image.tar").write_bytes(sample.archive())
    write_project(pi, "wiki", SERVE)
    pi.run("docker load -i image.tar; cd /srv/wiki; docker compose up --wait")
    pi.run("docker exec wiki-app-1 sh -c 'echo docker | tee /data/rows /pages/rows'")
    in_docker = pi.run(IN_DOCKER)
    pi.run("edgek adopt --yes wiki", "y\n")  # It asks whether to trust edgek with the folder.
    inside(pi, "wiki", "echo release | tee -a /data/rows /pages/rows")

    for project in ("shop", "good", "bad"):
        start_project(pi, project)
    for project in ("good", "bad"):
        pi.run(f"edgek apply -n {project} -f -", POLICY)
    pi.settle()
    pi.run(f"edgek volume snapshot {CLAIM} kept")
    inside(pi, "shop", "echo second >> /data/rows")
    pi.run(f"echo a long passphrase > /srv/passphrase; edgek backup {BACKUP_FILE} --volumes")
    pi.run("install -d -o edgek -g edgek /srv/repository; edgek apply -f -", SCHEDULE)
    await_backup(pi, None)
    pi.run("cp -a /srv/repository /srv/released-repository")
    copy(pi, attic, *BACKUPS)

    pi.run(HOME_FOLDERS)
    pi.run("edgek create namespace album; edgek apply -n album -f -", ALBUM)
    write_album(pi, "released", "login", "owners")

    for project, ending in (("good", SERVE), ("bad", "exit 1")):
        write_project(pi, project, f"{MIGRATE}; {ending}")
        pi.run(f"edgek apply -f /srv/{project}")
    for project in ("good", "bad"):
        await_rows(pi, project, "migrated\n")
    site = ReleasedProjects(pi, attic, pi.run(OWNERS), in_docker)
    replicate(site, "between-releases")
    return site


@pytest.mark.timeout(1800)  # It includes building the site, and four installations.
def test_the_upgrade_writes_nothing_newer_restarts_no_pod_and_uploads_nothing(site, commit):
    before = lasting(site.pi)
    assert before["updates"] == [update_record.PROBATION] * 2
    if commit == release.LIVE:
        environments.upgrade(site.pi)  # It also applies each grant again.
        replicate(site, "after-the-first-upgrade")
        assert lasting(site.pi) == before
        releases.assert_nothing_is_above(levels.LEVEL_MIN, site.pi)
        environments.upgrade(site.attic)
    else:
        releases.upgrade_stopped(site.pi, site.attic)
    replicate(site, "after-the-upgrade")
    assert lasting(site.pi) == before
    for host in (site.pi, site.attic):
        releases.assert_nothing_is_above(levels.LEVEL_MIN, host)
    members = site.pi.get("members")["items"]
    assert {levels.advertised(it["metadata"]["annotations"]) for it in members} == {levels.LEVEL}


def test_the_next_off_site_backup_takes_no_more_than_that_of_the_release(site):
    def saved() -> set[str]:
        found = json.loads(site.pi.run(f"{RESTIC} find --json '*'"))
        files = (it for snapshot in found for it in snapshot["matches"] if it["type"] == "file")
        return {file["path"].rpartition("/")[2] for file in files}

    before = saved()
    site.pi.run("rm /srv/shop/data/{between,after}-*")
    site.pi.run("edgek annotate backupschedule/offsite edgek.dev/run=1")
    await_backup(site.pi, "1")
    assert "rows" in before
    assert saved() == before
    earlier, later = json.loads(site.pi.run("edgek backup list -o json"))["items"]
    assert later["complete"]
    assert later["images"] == earlier["images"], "the image was not sent again"


def test_one_probation_passes_and_the_other_is_rolled_back_with_its_data(site, commit):
    pi = site.pi
    pi.run("touch /srv/{good,bad}/data/go")
    until(
        lambda: update_state(pi, "good") == update_record.PASSED,
        "the end of the probation",
        PATIENCE_S,
    )
    if commit in release.since(release.LEVEL_5):
        go_back_as_advised(pi, "bad")
    else:
        until(
            lambda: update_state(pi, "bad") == update_record.ROLLED_BACK, "the rollback", PATIENCE_S
        )
    await_rows(pi, "bad", "first\n")
    assert pi.run("cd /srv; cat {good,bad}/data/rows; ls bad/data") == "migrated\nfirst\nrows\n"
    releases.assert_nothing_is_above(levels.LEVEL_MIN, pi)


def test_the_adoption_is_undone_with_what_both_versions_wrote(site):
    pi = site.pi
    inside(pi, "wiki", "echo upgraded | tee -a /data/rows /pages/rows")
    pi.run("edgek adopt --undo --yes wiki")
    assert pi.run(IN_DOCKER) == site.in_docker
    for folder in ("/data", "/pages"):
        assert pi.run(f"docker exec wiki-app-1 cat {folder}/rows") == "docker\nrelease\nupgraded\n"


def test_the_snapshot_is_restored_in_the_folder(site):
    site.pi.run(f"edgek volume recover {CLAIM} --from kept --yes")
    await_rows(site.pi, "shop", "first\n")
    assert site.pi.run("cat /srv/shop/{data/rows,.env}") == "first\nA=b\n"
    assert site.pi.run(OWNERS) == site.owners


def test_the_granted_folders_serve_old_pods_new_pods_and_those_after_a_reboot(site):
    pi, folders = site.pi, ("login", "owners", "owners/disk")
    write_album(pi, "upgraded", "login", "owners")  # The release mapped no ids on the disk below.
    pi.run("edgek delete pods --all -n album")
    write_album(pi, "replaced", *folders)

    pi.run("edgek host revoke folder /home/pi/spare; mountpoint /home/pi/spare/disk")
    assert "spare" not in pi.run("findmnt --list | grep edgek-folders")

    rows = pi.run("cat /srv/shop/data/rows")
    pi.reboot()
    write_album(pi, "rebooted", *folders)
    assert inside(pi, "album", "cat /login/* /owners/*ed /owners/disk/*") == "pod\n" * 10
    await_rows(pi, "shop", rows)
    inside(pi, "shop", "touch /data/rebooted")
    assert pi.run("stat -c %u:%g /srv/shop/data/rebooted") == "0:0\n"
    pi.run("edgek wait --settled -n album deploy/app; edgek delete namespace album")


def test_the_replica_is_promoted(site):
    replicate(site, "before-promotion")
    site.pi.cut_power()
    until(
        lambda: "alive" not in site.attic.run("edgek members | grep ^pi"),
        "the loss of pi",
        PATIENCE_S,
    )
    site.attic.run(f"edgek volume recover {CLAIM} --from replica --force")
    await_rows(site.attic, "shop", "first\n")


@pytest.mark.parametrize(
    ("name", "source"),
    [("file", BACKUP_FILE), ("offsite", "--repository /srv/released-repository")],
    ids=["file", "offsite"],
)
def test_a_backup_of_the_release_is_restored_at_its_path_on_a_new_host(site, boot, name, source):
    site.attic.run("systemctl stop edgek")
    fresh = boot_with_restic(boot, name)
    copy(site.attic, fresh, *BACKUPS)
    environments.install(fresh)
    said = fresh.run(f"RESTIC_PASSWORD=horse edgek restore {source} 2>&1")
    grant = next(line for line in said.splitlines() if "edgek host folder /srv/shop" in line)
    fresh.run(f"{grant[grant.index('sudo') :]} --trust-edgek")
    await_rows(fresh, "shop", "first\nsecond\n")
    assert fresh.run("cat /srv/shop/data/rows") == "first\nsecond\n"
    assert fresh.run(OWNERS) == site.owners
    fresh.cut_power()
