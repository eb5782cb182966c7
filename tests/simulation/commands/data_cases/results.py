"""Deletions that would discard results on their way to a claim."""

from tests.simulation.cluster import pods
from tests.simulation.commands.data_cases.case import Situation, case
from tests.simulation.commands.site import COMPOSE_FILE
from tests.simulation.storage.result_copies import ResultCopies
from tests.simulation.storage.tasks import Patched

DISCARD = "discard them"


def _with_unsent_results(site, namespace, claim):
    """Return the copies, which do not begin, of a deleted Job."""
    copies = ResultCopies(site.world)
    copies.is_held = True
    for agent in site.world.agents:
        copies.attach(agent)
    job = f"fit --image sound:1 --requests cpu=10m --results /out={claim}"
    with Patched(((pods, "JOB_S", (3.0,)),)):
        site.run(f"edgek create job {job} -n {namespace}")
        site.wait(lambda: copies.made)
    site.run(f"edgek delete job/fit -n {namespace}")
    site.world.net.run(60.0)
    assert _has_sender(site, namespace)
    return copies


def _names(site, kind, namespace="lab"):
    docs = site.read(f"edgek get {kind} -n {namespace}")["items"]
    return [doc["metadata"]["name"] for doc in docs]


def _has_sender(site, namespace):
    return any(name.startswith("fit-") for name in _names(site, "pods", namespace))


def _deleting(site, what):
    site.run("edgek create namespace lab")
    copies = _with_unsent_results(site, "lab", "r")

    def discards():
        assert (_names(site, "pods"), _names(site, "pvc"), copies.arrived) == ([], [], {})

    return Situation(f"edgek delete {what}", {DISCARD: discards})


@case("delete", DISCARD)
def claim_with_unsent_results(site):
    return _deleting(site, "pvc/r -n lab")


@case("delete", DISCARD)
def namespace_with_unsent_results(site):
    return _deleting(site, "namespace lab")


def _removing(site, command, claim):
    """The command removes the running service `app` of `shop`, and the claim."""
    shop = site.shop
    copies = _with_unsent_results(site, shop.name, claim)
    had = shop.data(claim)
    assert had

    def discards():
        assert not shop.running()
        assert not _has_sender(site, shop.name)
        assert claim not in shop.names("PersistentVolumeClaim")
        assert not copies.arrived
        site.wait(lambda: had <= shop.kept_in("/trash/"))

    return Situation(command, {DISCARD: discards})


@case("project remove", DISCARD)
def project_with_unsent_results(site):
    return _removing(site, "edgek project remove shop", "db")


@case("compose down", DISCARD)
def down_with_unsent_results(site):
    return _removing(site, f"{site.shop.compose} down -v", "db")


@case("compose rm", DISCARD)
def rm_with_unsent_results(site):
    """A refusal must not have stopped the service, and the printed line must not ask again."""
    site.up(COMPOSE_FILE.replace("- db:/db", "- db:/db\n      - /out"), "--wait")
    site.shop.write()
    return _removing(site, f"{site.shop.compose} rm -s -v", "app-out")
