"""Power cuts at drawn steps of an upgrade, an undo and a restore from a backup.

After each cut the project starts by itself on the old or the new data, whole, and the repeated
command ends with the new data. EDGEK_SEEDS picks other steps.
"""

from __future__ import annotations

import json
from random import Random

import pytest

from tests.installed.harness.cuts import VOLUMES, Cutter, Files, Project, needs_disks
from tests.installed.harness.seven_steps import needs_restic, new_host
from tests.simulation.seeds import seeds

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800), needs_disks]

UP = "compose up -d --wait --retry"


@pytest.fixture(scope="module")
def blog(boot) -> Project:
    project = Project(new_host(boot, "cellar", "--sample"), "blog")
    project.host.run("edgek delete -f /opt/edgek/share/hello.yaml")
    project.create()
    project.run(UP)
    return project


def cutter_for(name: str, project: Project) -> Cutter:
    return Cutter(name, project.host, (project.folder, VOLUMES))


def survive(
    project: Project, cutter: Cutter, command: str, seed: int | None, old: Files, new: Files
) -> bool:
    """Run a command that leads from the old to the new data. Return whether its power was cut."""
    host = project.host
    was_cut = cutter.run(host.command("sh", "-c", project.line(command)), seed)
    if was_cut:
        host.boot()
        assert project.started_on() in (old, new)
        project.run(command)
    assert project.started_on() == new
    assert old in project.copies(), "no point has the data from before"
    return was_cut


def test_an_upgrade_and_its_undo_leave_whole_data(blog):
    upgrading, undoing = cutter_for("upgrade", blog), cutter_for("undo", blog)
    undo = "project restore --before-update --yes"
    rng = Random(0)

    def upgrade_and_undo(seed: int | None) -> bool:
        before = blog.write(rng)
        blog.set_version(2)
        was_cut = survive(blog, upgrading, UP, seed, before, before)
        assert blog.version() == 2
        was_cut &= survive(blog, undoing, undo, seed, blog.write(rng), before)
        assert blog.version() == 1
        return was_cut

    upgrade_and_undo(None)
    for seed in seeds(3):
        assert any(upgrade_and_undo(seed) for _ in range(3)), "no run got to the drawn step"


@needs_restic
def test_a_restore_from_a_backup_leaves_whole_data(blog):
    restoring = cutter_for("restore", blog)
    rng = Random(1)
    saved = blog.write(rng)
    blog.run("protect --to /srv/backups --yes")
    (backup,) = json.loads(blog.host.run("edgek project history blog -o json"))["otherItems"]
    command = f"project restore blog {backup['name']} --yes"

    def restore(seed: int | None) -> bool:
        return survive(blog, restoring, command, seed, blog.write(rng), saved)

    restore(None)
    for seed in seeds(3):
        assert any(restore(seed) for _ in range(3)), "no run got to the drawn step"
