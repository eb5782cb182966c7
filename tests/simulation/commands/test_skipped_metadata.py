"""The commands name the metadata that a copy lacks."""

from tests.simulation.commands.site import FILES
from tests.simulation.storage import workers

SKIPPED = "metadata of './letter' (security.NTACL)"


def test_points_restores_clones_and_the_plans_of_moves_name_it(site, monkeypatch):
    assert "metadata" not in site.run("edgek project move shop n2 --dry-run")
    assert "metadata" not in site.run(f"edgek why restorepoint/{site.point} -n shop")
    monkeypatch.setattr(workers, "SKIPPED", SKIPPED)

    for command in ("project move shop n2", f"volume move db {FILES} n2 -n shop"):
        plan = site.changes_nothing(f"edgek {command} --dry-run")
        assert f"The move of db drops {SKIPPED}." in plan

    site.run("edgek project snapshot shop")
    (point,) = set(site.shop.names("RestorePoint")) - {site.point}
    assert f"claim db lacks {SKIPPED}" in site.run(f"edgek why restorepoint/{point} -n shop")
    assert f"The point lacks {SKIPPED}." in site.run(f"edgek project restore shop {point} --yes")
    assert f"without {SKIPPED}" in site.run("edgek volume clone db twin -n shop")
    site.wait(lambda: f"the copy lacks {SKIPPED}" in site.run("edgek why volumereplica/db -n shop"))
