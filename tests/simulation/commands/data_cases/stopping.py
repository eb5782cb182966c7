"""Commands that remove services, and may take data along."""

from tests.simulation.commands.data_cases.case import Situation, case

KEEP, REMOVE = "keep the volumes", "remove them too"


@case("compose down", KEEP, REMOVE)
def down_with_volumes_and_no_file(site):
    """Only the file could say whether a volume is external."""
    shop = site.shop
    had = shop.data("db")
    (shop.folder("n1") / "compose.yaml").unlink()

    def keeps():
        assert not shop.running()
        assert had <= shop.data("db")

    def removes():
        assert not shop.running()
        site.wait(lambda: "db" not in shop.names("PersistentVolumeClaim"))
        site.wait(lambda: had <= shop.kept_in("/trash/"))

    return Situation("edgek compose -p shop down -v", {KEEP: keeps, REMOVE: removes})
