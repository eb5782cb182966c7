"""Steps in which new hosts take the place of dead ones.

`edgek node add --replace` takes SSH and sudo, which only installed hosts have.
"""

import time

from tests.soak.hosts.base import DATA, NODES
from tests.soak.hosts.installed import InstalledHosts
from tests.soak.owner import Owner
from tests.soak.steps import copies, machines, stores
from tests.soak.steps.catalog import step
from tests.soak.terminal import seconds

KIT = f"{DATA}/kit.txt"


def _is_possible(owner: Owner) -> bool:
    is_at_home = owner.can_be_rehomed() and owner.uses_folder()
    return isinstance(owner.hosts, InstalledHosts) and is_at_home and owner.runs()


@step(8, _is_possible, ("card", "card", "host", "spare"), can_be_struck=False)
def add_replacement(owner: Owner, dead: str) -> None:
    """What is `dead` is the system's disk of the project's home, all of that host, or the spare."""
    hosts = owner.hosts
    assert isinstance(hosts, InstalledHosts)
    node = owner.spare_node() if dead == "spare" else owner.home
    with machines.without(owner, node):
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
        owner.lose_points(node)
    owner.note("restarted")
    machines.expect_answer(owner, "the application does not run afterwards")


def _has_kit(owner: Owner) -> bool:
    return stores.may_restore(owner) and owner.can_be_rehomed() and owner.uses_folder()


@step(3, _has_kit, ("bare", "disk"), can_be_struck=False)
def restore_kit(owner: Owner, left: str) -> None:
    """Both hosts die. The owner has the kit, and a `bare` host or one with the old data `disk`."""
    hosts = owner.hosts
    stores.back_up_project(owner)
    owner.must(f"protect --kit {KIT}")
    kit = hosts.path(owner.home, KIT).read_text()
    hosts.path(owner.home, KIT).unlink()
    owner.terminal.commands.append("# both hosts die")
    owner.began = time.time()
    for node in NODES:
        hosts.cut_power(node)
        owner.lose_points(node)
    if left == "bare":
        owner.home = owner.spare_node()
        owner.goes_back_to(owner.backup.taken)
    hosts.renew(owner.home, keeps_data_disk=left == "disk")
    owner.terminal.node = owner.home
    hosts.path(owner.home, KIT).write_text(kit)
    owner.must(f"restore --kit {KIT} --yes")
    hosts.path(owner.home, KIT).unlink()
    owner.promise.nodes = {owner.home}
    owner.update = owner.snapshot = owner.backup = None
    owner.note("data replaced")
    machines.expect_answer(owner, "the application does not run on the new host")
    hosts.reinstall(owner.spare_node(), owner.must("token create").out.strip())
