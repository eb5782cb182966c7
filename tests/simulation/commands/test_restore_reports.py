"""What a restore says of the files that it changes, and of the backup that it starts."""


def backups(site, project):
    history = site.read(f"edgek project history {project}")
    return [item for item in history["otherItems"] if item["store"] == "backup"]


def test_the_backup_after_a_restore_is_marked_for_other_projects_only(site):
    site.run(f"edgek project restore shop {site.point} --yes")
    site.wait(lambda: site.world.repository.points()[-1].is_extra())

    marks = [item.get("startedByRestoreOf") for item in backups(site, "shop-two")]
    assert marks == [None, ["shop"]]
    assert [item.get("startedByRestoreOf") for item in backups(site, "shop")] == [None, None]
    assert "after a restore of shop" in site.run("edgek project history shop-two")
