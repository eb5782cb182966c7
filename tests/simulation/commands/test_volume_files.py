"""`edgek volume cp`, `rm` and `chown`."""

import pytest

from tests.simulation.commands.site import FILES
from tests.simulation.storage import drive


@pytest.mark.parametrize("claim", ["db", FILES])
def test_rm_removes_only_what_it_names(site, claim):
    top = site.shop.directory(claim)
    (top / "cache").mkdir()
    (top / "cache" / "page").write_text("old")
    (top / "cache" / "link").symlink_to(site.other.directory(claim))
    (top / "cache.db").write_text("stays")
    site.refuses(f"edgek volume rm {claim}:cache -n shop", "directory")
    assert (top / "cache" / "page").exists()

    site.changes_nothing(f"edgek volume rm -r {claim}:cache -n shop")

    assert sorted(file.name for file in top.iterdir()) == ["cache.db", drive.CONTENT]


def test_nothing_outside_the_volume_is_removed_or_written(site):
    (site.shop.directory(FILES) / "link").symlink_to("../../shop-two/files")
    source = f"{site.shop.path}/compose.yaml"

    site.refuses(f"edgek volume rm -r {FILES}: -n shop", "is never removed")
    site.refuses(f"edgek volume rm -r {FILES}:. -n shop", "is never removed")
    for path in ("../../shop-two/files/writes", "link/writes"):
        site.refuses(f"edgek volume rm {FILES}:{path} -n shop", "leads outside the volume")
        site.refuses(f"edgek volume cp {source} {FILES}:{path} -n shop", "leads outside the volume")
    (site.shop.directory("db") / "link").symlink_to(site.other.directory("db"))
    site.refuses("edgek volume chown db:link 0 -n shop", "is a symbolic link")


def test_cp_replaces_one_file_of_a_volume_on_another_host(site):
    top, source = site.shop.directory("db"), f"{drive.FOLDERS}/settings"
    (top / "settings").write_text("old")
    site.shop.folder("n2", source).write_text("new")

    site.changes_nothing(f"edgek volume cp {source} db: -n shop", on="n2")

    assert (top / "settings").read_text() == "new"
    assert not (site.other.directory("db") / "settings").exists()
