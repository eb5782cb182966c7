"""`edgek compose down` and `rm`, with and without `-v`, and what `up` removes."""

import re

from tests.simulation.commands.site import COMPOSE_FILE, FILES

# It has an anonymous volume, a named one of its own, and shares the other service's.
WITH_CACHE = COMPOSE_FILE.replace(
    "volumes:\n  db:\n",
    "  cache: {image: 'sound:1', volumes: [/tmp, 'keys:/keys', 'db:/db']}\n"
    "volumes:\n  db:\n  keys:\n",
)


def claims(site):
    return site.shop.names("PersistentVolumeClaim")


def add_cache(site):
    site.up(WITH_CACHE)
    site.shop.write()
    return {name: site.shop.data(name) for name in ("cache-tmp", "keys", "db", FILES)}


def test_down_keeps_all_data_and_up_goes_on_with_it(site):
    shop = site.shop
    written = shop.data() | shop.write()

    site.run(f"{shop.compose} down")

    assert not shop.containers()
    assert shop.names("RestorePoint") == [site.point]
    site.run(f"{shop.compose} up -d")
    assert shop.containers()
    assert written <= shop.data()


def test_down_v_trashes_the_volume_and_keeps_the_folder(site):
    shop = site.shop
    shop.write()
    db, files = shop.data("db"), shop.data(FILES)
    site.run("edgek volume clone db mine -n shop")
    site.changes_nothing(f"{shop.compose} --dry-run down -v")

    site.run(f"{shop.compose} down -v")

    assert claims(site) == [FILES, "mine"]
    assert files <= shop.data(FILES)
    assert db <= shop.kept_in("n1/state/volumes/.edgek/trash/")
    site.run(f"{shop.compose} up -d")
    assert not db & shop.data("db")
    site.run("edgek volume recover db -n shop --from trash", answer=lambda: "y")
    assert db <= shop.data("db")


def test_each_down_v_prints_the_way_back_to_its_own_data(site):
    shop = site.shop
    ways = []
    for _ in range(2):
        shop.write()
        had = shop.data("db")
        said = site.attempt(f"{shop.compose} down -v").notes
        (command,) = re.findall("edgek volume recover .*", said)
        ways.append((command, had))
        site.run(f"{shop.compose} up -d")

    for command, had in reversed(ways):
        assert not had & shop.data("db")
        site.run(command, answer=lambda: "y")
        assert had <= shop.data("db")


def test_down_v_spares_an_external_volume_and_asks_without_the_file(site):
    shop = site.shop
    db = shop.data("db")
    site.refuses("edgek compose -p shop down -v", "nothing was changed")
    external = COMPOSE_FILE.replace("  db:\n", "  db: {external: true}\n")
    (shop.folder("n1") / "compose.yaml").write_text(external)

    site.run(f"{shop.compose} down -v")

    assert not shop.containers()
    assert db <= shop.data("db")


def test_down_v_of_one_service_spares_what_another_uses(site):
    had = add_cache(site)

    site.run(f"{site.shop.compose} down -v cache")

    assert claims(site) == ["db", FILES]
    assert had["db"] | had[FILES] <= site.shop.data()
    assert had["cache-tmp"] | had["keys"] <= site.shop.kept_in("/trash/")
    assert site.shop.names("Deployment") == ["app"]


def test_down_v_of_one_service_spares_the_volumes_of_its_dependents(site):
    site.up(WITH_CACHE.replace("cache: {", "cache: {depends_on: [app], "))
    site.shop.write()
    had = {name: site.shop.data(name) for name in ("cache-tmp", "keys")}

    site.run(f"{site.shop.compose} down -v app")

    assert not site.shop.containers()
    assert claims(site) == ["cache-tmp", FILES, "keys"]
    assert all(writes <= site.shop.data(name) for name, writes in had.items())


def test_rm_v_trashes_only_anonymous_volumes_of_stopped_services(site):
    had = add_cache(site)
    site.changes_nothing(f"{site.shop.compose} rm -f -v")
    site.run(f"{site.shop.compose} stop cache")
    site.changes_nothing(f"{site.shop.compose} rm -v")  # Nobody answers its question.

    site.run(f"{site.shop.compose} rm -f -v")

    assert claims(site) == ["db", FILES, "keys"]
    assert site.shop.names("Deployment") == ["app"]
    assert had["keys"] <= site.shop.data("keys")
    assert had["cache-tmp"] <= site.shop.kept_in("/trash/")


def test_up_removes_an_orphan_and_keeps_its_data(site):
    had = add_cache(site)
    site.refuses(f"{site.shop.compose} up -d --renew-anon-volumes", "compose rm")

    site.up(COMPOSE_FILE, "--remove-orphans")

    assert site.shop.names("Deployment") == ["app"]
    assert all(writes <= site.shop.data(name) for name, writes in had.items())
