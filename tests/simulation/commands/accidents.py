"""What happens to a project's data and to its copies before a command meets them."""

import shutil
from pathlib import Path

from edgek.controllers.storage import losses
from tests.simulation.commands.site import FILES
from tests.simulation.storage import drive


def renew_replicas(site, project=None, interval="1m"):
    for claim in (FILES, "db"):
        patch = f"""--type merge -p '{{"spec": {{"interval": "{interval}"}}}}'"""
        site.run(f"edgek patch volumereplica {claim} -n {(project or site.shop).name} {patch}")


def replicated_write(site):
    """Return a write that only the volumes and their replicas have."""
    site.world.net.run(5.0)
    later = site.shop.write()
    renew_replicas(site)
    site.wait(lambda: later <= site.shop.kept_in("/replica-"))
    site.world.net.run(5.0)
    return later


def empty_the_volume(site):
    """Remove the files of `db`, and wait until its replica has followed. Return the lost writes."""
    shop = site.shop
    removed = shop.data("db") & shop.kept_in("repository/")
    site.run(f"{shop.compose} stop")  # Its writes would soon fill the volume again.
    site.world.net.run(15.0)
    site.world.data.emptied(directory := str(shop.directory("db")))
    drive.fill(directory, (), site.world.machines["n1"].drive.wall())
    renew_replicas(site)
    site.wait(lambda: losses.pending(shop.claim("db")))
    site.run(f"{shop.compose} start")
    site.world.net.run(5.0)
    return removed


def back_up(site):
    def count():
        items = site.read("edgek project history shop")["otherItems"]
        return sum(item["store"] == "backup" for item in items)

    before = count()
    site.run("edgek annotate backupschedule/nightly edgek.dev/run=again --overwrite")
    site.world.net.run(60.0)
    assert count() > before


def move_folder_away(site):
    shutil.move(site.shop.folder("n1"), site.shop.folder("n1").with_name("aside"))


def purge_trash(site):
    site.world.data.given_up |= site.world.data.by_project["shop"]
    for entry in site.read("edgek volume trash")["items"]:
        if entry["namespace"] == "shop":
            site.run(f"edgek volume purge {entry['name']} --node {entry['node']} --yes")


def damage(site, part, claim="db"):
    """Make the file longer in each of the claim's copies that has `part` in its path."""
    uid = site.shop.claim(claim).metadata.uid
    own = site.shop.data(claim)
    found = [
        Path(path)
        for path, writes in drive.contents(site.world.directory)
        if part in path and writes & own and (uid in path or "snapshot-" not in path)
    ]
    assert found
    for path in found:
        drive.fill(str(path), sorted(drive.read(path))[:-1], drive.modified_at(path))
