"""Power cuts of the spare at drawn steps of a first replica, and of both forms of a failover.

A replica is whole or absent after a cut, and a project starts only on its whole data. EDGEK_SEEDS
picks other steps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from tests.installed.harness.cache import sh
from tests.installed.harness.cuts import VOLUMES, Cutter, Project, files_in, needs_disks
from tests.installed.harness.host import PATIENCE_S, Host
from tests.installed.harness.seven_steps import new_host
from tests.simulation.seeds import seeds
from tests.support.polling import until, until_equal
from tests.support.storage import disks

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800), needs_disks]

UP = "compose up -d --wait"
FAILOVER = "edgek node failover cellar"


@pytest.fixture(scope="module")
def hosts(boot) -> tuple[Host, Host]:
    """The replica of `renamed` lies in its grant. Later projects have no grant on the spare."""
    cellar = new_host(boot, "cellar", "--sample")
    cellar.run("edgek delete -f /opt/edgek/share/hello.yaml")
    attic = new_host(boot, "attic", "--join -", cellar.run("edgek token create"))
    for name in ("renamed", "copied"):
        project = Project(cellar, name)
        data = project.create()
        project.run(UP)
        if name == "renamed":
            project.run("protect --replicas --yes")
            attic.run("runuser -l pi -c 'sudo edgek protect --replicas --yes'")
        spare = replace(project, host=attic)
        places = (spare.folder,) if name == "renamed" else (VOLUMES,)
        until_equal(lambda: spare.copies(places).count(data), 1, PATIENCE_S)  # noqa: B023
    return cellar, attic


def test_a_first_replica_is_whole_or_absent(hosts):
    cellar, attic = hosts
    cutter = Cutter("first replica", attic, (VOLUMES,))
    whole = [files_in(Project(cellar, name).data) for name in ("renamed", "copied")]

    def replicate(seed: int | None) -> bool:
        project = Project(cellar, f"new{len(whole)}")
        spare = replace(project, host=attic)
        whole.append(data := project.create())
        was_cut = cutter.run(
            cellar.command("sh", "-c", project.line(UP)), seed, lambda: has_replica(project)
        )
        assert all(copy in whole for copy in spare.copies())
        if was_cut:
            attic.boot()
        until(lambda: has_replica(project) and data in spare.copies(), "the replica", 300)
        project.run(f"project remove {project.name} --yes")
        return was_cut

    replicate(None)
    for seed in seeds(3):
        assert any(replicate(seed) for _ in range(3)), "no run got to the drawn step"


def has_replica(project: Project) -> bool:
    replicas = project.host.get(f"vr -n {project.name}")["items"]
    return any(replica.get("status", {}).get("copy") for replica in replicas)


@pytest.fixture(scope="module")
def reset(hosts) -> Iterator[Callable[[], None]]:
    """Lose the first host. The function takes the spare back to that time."""
    cellar, attic = hosts
    cellar.sync()
    cellar.cut_power()
    until_equal(lambda: attic.members()["cellar"], "dead", PATIENCE_S)
    attic.cut_power()
    attic.sync()
    disk, saved = attic.disk, attic.folder / "saved.ext4"
    sh("cp", "--sparse=always", disk.image, saved)

    def reset() -> None:
        if attic.has_processes():
            attic.cut_power()
        disks.unmount(disk.place)
        disk.image.unlink()
        sh("cp", "--sparse=always", saved, disk.image)
        disk.mount()
        attic.boot()
        await_failover(attic)

    yield reset
    saved.unlink()


def await_failover(spare: Host) -> None:
    until_equal(lambda: spare.attempt(f"{FAILOVER} --dry-run").returncode, 0, PATIENCE_S)


@pytest.mark.parametrize("name", ["renamed", "copied"])
def test_a_failover_starts_a_project_only_on_its_whole_data(hosts, reset, name):
    cellar, attic = hosts
    wanted = {each: files_in(Project(cellar, each).data) for each in ("renamed", "copied")}
    project = Project(attic, name)
    places = (project.folder,) if name == "renamed" else (project.folder, VOLUMES)
    cutter = Cutter(f"failover, {name}", attic, places)
    command = f"runuser -l pi -c 'sudo {FAILOVER} --yes'"

    def fail_over(seed: int | None) -> bool:
        reset()
        replicas = attic.disk.place.glob(f"{project.folder}/.edgek-snapshots/**/data/photo")
        inodes = {photo.stat().st_ino for photo in replicas}
        was_cut = cutter.run(attic.command("sh", "-c", command), seed)
        if was_cut:
            attic.boot()
            await_failover(attic)
            print(attic.run(command))
        for each, data in wanted.items():
            assert Project(attic, each).started_on() == data
            assert files_in(Project(attic, each).data) == data
        assert ((project.data / "photo").stat().st_ino in inodes) == (name == "renamed")
        return was_cut

    fail_over(None)
    for seed in seeds(3):
        assert any(fail_over(seed) for _ in range(3)), "no run got to the drawn step"
