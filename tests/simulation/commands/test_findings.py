"""A command measures and checks once, and no other command or rollback relies on that."""

import json
from contextlib import contextmanager

import pytest

from tests.simulation.commands.site import COMPOSE_FILE, FILES
from tests.simulation.storage.tasks import Patched
from tests.simulation.storage.workers import Workers

WALKING = ("snapshot_cost", "survey", "damage", "check_to_restore")
SECOND = COMPOSE_FILE.replace("sound:1", "sound:2")


@contextmanager
def walks(site):
    """Yield a list that gets the jobs which walk ./files or check one of its snapshots."""
    snapshots = f"/snapshot-{site.shop.claim(FILES).metadata.uid}-"
    start = Workers.start
    jobs = []

    async def noting(self, pid, argv, **options):
        job = json.loads(argv[-1])
        is_live = job.get("folder", "").endswith("/shop/files")
        if is_live or snapshots in job.get("place", ""):
            is_whole_rewind = job["do"] == "rewind" and not job["is_just_saved"]
            if job["do"] in WALKING or is_whole_rewind:
                jobs.append(job["do"])
        return await start(self, pid, argv, **options)

    with Patched([(Workers, "start", noting)]):
        yield jobs


def runs(site, image):
    site.wait(lambda: site.shop.running() == [f"{image} on n1"])


@pytest.mark.parametrize("on", ["n1", "n2"])
def test_a_restore_uses_what_its_own_question_has_found(site, on):
    command = f"edgek project restore shop {site.point}"
    with walks(site) as refused:
        assert site.attempt(command, on, answer=lambda: "n").failure
    with walks(site) as agreed:
        site.run(command, on, answer=lambda: "y")
    assert refused == agreed == ["survey", "damage"]


def test_a_fetched_point_is_checked_only_by_later_restores(site):
    history = site.read("edgek project history shop")
    (backup,) = (item for item in history["otherItems"] if item["store"] == "backup")
    with walks(site) as first:
        local = site.read(f"edgek project restore shop {backup['name']} --yes")["fetchedAs"]
    with walks(site) as later:
        site.run(f"edgek project restore shop {local} --yes")
    assert (first, later) == (["survey"], ["survey", "damage"])


@pytest.mark.parametrize("on", ["n1", "n2"])
def test_a_snapshot_measures_once(site, on):
    with walks(site) as jobs:
        site.run("edgek project snapshot shop", on)
    assert jobs == ["snapshot_cost"]


@pytest.mark.parametrize("verb", ["compose -f {}/compose.yaml up -d", "apply -f {}"])
def test_an_update_uses_what_its_command_has_measured(site, verb):
    (site.shop.folder("n1") / "compose.yaml").write_text(SECOND)
    with walks(site) as jobs:
        site.run(f"edgek {verb.format(site.shop.path)}")
        runs(site, "sound:2")
    assert jobs == ["snapshot_cost"]


def test_an_update_uses_nothing_of_a_dry_run(site):
    with walks(site) as planned:
        site.up(SECOND, "--dry-run")
    with walks(site) as jobs:
        site.run("edgek set image deploy/app app=sound:2 -n shop")
        runs(site, "sound:2")
    assert planned == jobs == ["snapshot_cost"]


def test_a_rollback_finds_out_for_itself_and_once(site):
    site.world.ledger.passed = set()  # A broken image asks whether it has passed before.
    (site.shop.folder("n1") / "compose.yaml").write_text(
        SECOND.replace("sound", "serves-and-crashes")
    )
    site.run(f"edgek apply -f {site.shop.path}")
    site.wait(lambda: len(site.shop.names("RestorePoint")) == 2)
    with walks(site) as jobs:
        command = "edgek project restore shop --before-update"
        assert site.attempt(command, answer=lambda: "n").failure
        site.wait(lambda: len(site.shop.names("RestorePoint")) == 3)
        runs(site, "sound:1")
    assert jobs == ["survey", "damage"] * 2
