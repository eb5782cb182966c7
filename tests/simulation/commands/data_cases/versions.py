"""Changes of version that would rewind data, or that could not be undone."""

from edgek.api.kinds.persistentvolumeclaim import FOLDER
from edgek.api.kinds.restorepoint import RestorePoint
from tests.simulation.cluster import manifests
from tests.simulation.commands.data_cases import source
from tests.simulation.commands.data_cases.case import Situation, case
from tests.simulation.commands.site import COMPOSE_FILE, FILES

KEEP, REWIND = "as it is", "rewind all data"
ONCE, ALWAYS = "this once", "from now on"
RETRY, EARLIER = "retry", "earlier version"
SECOND = COMPOSE_FILE.replace("sound:1", "sound:2")


def _write(site, text):
    (site.shop.folder("n1") / "compose.yaml").write_text(text)


def _runs(site, image):
    site.wait(lambda: site.shop.running() == [f"{image} on n1"])


def _up(site):
    return f"{site.shop.compose} up -d"


def _apply(site):
    return f"edgek apply -f {site.shop.path}"


def _old_tag(site, command):
    """The file has the old tag again while the new version is on probation."""
    shop = site.shop
    before = shop.data() | shop.write()
    site.up(SECOND)
    _runs(site, "sound:2")
    since = shop.write()
    _write(site, COMPOSE_FILE)

    def keeps():
        _runs(site, "sound:1")
        assert before | since <= shop.data()

    def rewinds():
        _runs(site, "sound:1")
        assert before <= shop.data()
        assert not since & shop.data()

    outcomes = {KEEP: keeps, REWIND: rewinds}
    return Situation(command, outcomes, "", lambda: source.deliver(site, COMPOSE_FILE))


@case("compose up", KEEP, REWIND, has_source=True)
def up_with_the_old_tag(site):
    return _old_tag(site, _up(site))


@case("apply", KEEP, REWIND)
def apply_with_the_old_tag(site):
    return _old_tag(site, _apply(site))


def _newest_point(site):
    points = (obj for obj in site.shop.objects() if isinstance(obj, RestorePoint))
    return max(points, key=lambda point: point.spec.taken_at)


def _left_out(site, place, image):
    """Return the outcomes of a point without this place, after which the image runs."""

    def next_point_fails():
        _runs(site, image)
        site.wait(lambda: place in _newest_point(site).spec.lacks)
        return site.attempt("edgek project snapshot shop --dry-run").failure

    def once():
        assert "would lack" in next_point_fails()

    def always():
        assert not next_point_fails()

    return {ONCE: once, ALWAYS: always}


def _share_folder(site):
    """Another namespace uses a folder in ./files, which therefore no point can have."""
    (site.shop.folder("n1") / "files/shared").mkdir()
    claim = manifests.folder_claim("shared", "shared", "n1")
    claim["metadata"]["annotations"][FOLDER] = f"{site.shop.path}/files/shared"
    user = manifests.deployment("shared", "shared", "sound:1")
    user["spec"]["replicas"] = 0
    site.world.operators.apply(site.world.agents[0], claim, user)
    site.world.net.run(5.0)


def _shared(site, command):
    _share_folder(site)
    _write(site, SECOND)
    return Situation(command, _left_out(site, FILES, "sound:2"))


@case("compose up", ONCE, ALWAYS)
def up_with_a_place_that_no_point_has(site):
    return _shared(site, _up(site))


@case("apply", ONCE, ALWAYS)
def apply_with_a_place_that_no_point_has(site):
    return _shared(site, _apply(site))


@case("project snapshot", ONCE, ALWAYS)
def snapshot_with_a_place_that_no_point_has(site):
    _share_folder(site)
    return Situation("edgek project snapshot shop", _left_out(site, FILES, "sound:1"))


@case("compose up", ONCE, has_source=True)
def up_without_room_for_a_point(site):
    had = site.shop.data()
    site.world.machines["n1"].drive.free = 1 << 30  # That much must stay free.
    _write(site, SECOND)

    def goes_on():
        _runs(site, "sound:2")
        assert "db" in _newest_point(site).spec.lacks
        assert had <= site.shop.data()

    return Situation(_up(site), {ONCE: goes_on}, "", lambda: source.deliver(site, SECOND))


@case("compose up", RETRY, EARLIER)
def up_with_an_undone_tag(site):
    site.up(SECOND)
    site.run("edgek project restore shop --before-update --yes")
    _runs(site, "sound:1")
    had = site.shop.data()

    def runs(image):
        site.world.net.run(30.0)
        _runs(site, image)
        assert had <= site.shop.data()

    return Situation(_up(site), {RETRY: lambda: runs("sound:2"), EARLIER: lambda: runs("sound:1")})
