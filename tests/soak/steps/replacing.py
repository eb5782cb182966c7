"""A step in which a host dies, and `edgek node add --replace` puts a new one in its place.

That takes SSH and sudo, which only installed hosts have.
"""

import time

from tests.soak import waiting
from tests.soak.hosts.installed import InstalledHosts
from tests.soak.owner import Owner
from tests.soak.rules import Violation
from tests.soak.steps import copies, machines
from tests.soak.steps.catalog import step
from tests.soak.terminal import seconds


def _is_possible(owner: Owner) -> bool:
    is_at_home = owner.source == "apply" and owner.data_node() == owner.home
    is_current = isinstance(owner.hosts, InstalledHosts) and not owner.on_release
    return is_current and is_at_home and owner.is_well()


@step(8, _is_possible, ("card", "card", "host", "spare"), can_be_struck=False)
def add_replacement(owner: Owner, dead: str) -> None:
    """What is `dead` is the system's disk of the project's home, all of that host, or the spare."""
    hosts = owner.hosts
    assert isinstance(hosts, InstalledHosts)
    node = owner.spare_node() if dead == "spare" else owner.home
    with machines._without(owner, node):
        replicas = [copies.newest_copy(owner, claim, "replica") for claim in owner.claims()]
        loses_data = dead == "host" and all(replicas)
        hosts.renew(node, keeps_data_disk=dead != "spare" and not loses_data)
        owner.must(f"node add {hosts.login(owner.terminal.node, node)} --replace {node} --yes")
    if loses_data:
        owner.copy_taken = min(owner.copy_taken, *(seconds(copy["time"]) for copy in replicas))
        if owner.update:  # The replica has the data from before an open update.
            owner.promise.versions.add(owner.update.old)
        for event in ("data replaced", "failed over", "moved"):
            owner.note(event)
    if loses_data or dead == "spare":
        owner.wiped_points |= {name for name, item in owner.listed.items() if node in item["nodes"]}
        owner.points = [point for point in owner.points if point.node != node]
    owner.note("restarted")
    replaced = time.time()
    if not waiting.until(lambda: owner.client.answer_since(replaced)):
        owner.judge([Violation(5, "not-recovered", "the application does not run afterwards")])
