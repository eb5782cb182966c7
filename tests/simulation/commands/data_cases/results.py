"""Deletions that would discard results on their way to a claim."""

from tests.simulation.cluster import pods
from tests.simulation.commands.data_cases.case import Situation, case
from tests.simulation.storage.result_copies import ResultCopies
from tests.simulation.storage.tasks import Patched

DISCARD = "discard them"


def _with_unsent_results(site):
    """Return the copies, which do not begin, of a deleted Job in the namespace lab."""
    copies = ResultCopies(site.world)
    copies.is_held = True
    for agent in site.world.agents:
        copies.attach(agent)
    site.run("edgek create namespace lab")
    with Patched(((pods, "JOB_S", (3.0,)),)):
        site.run("edgek create job fit --image sound:1 --requests cpu=10m --results /out=r -n lab")
        site.wait(lambda: copies.made)
    site.run("edgek delete job/fit -n lab")
    site.world.net.run(60.0)
    assert _names(site, "pods")
    return copies


def _names(site, kind):
    return [doc["metadata"]["name"] for doc in site.read(f"edgek get {kind} -n lab")["items"]]


def _deleting(site, what):
    copies = _with_unsent_results(site)

    def discards():
        assert (_names(site, "pods"), _names(site, "pvc"), copies.arrived) == ([], [], {})

    return Situation(f"edgek delete {what}", {DISCARD: discards})


@case("delete", DISCARD)
def claim_with_unsent_results(site):
    return _deleting(site, "pvc/r -n lab")


@case("delete", DISCARD)
def namespace_with_unsent_results(site):
    return _deleting(site, "namespace lab")
