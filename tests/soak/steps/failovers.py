"""Steps in which a host dies, the owner runs `edgek node failover`, and the host returns."""

import json

from tests.soak.owner import Owner
from tests.soak.rules import Violation
from tests.soak.steps import machines
from tests.soak.steps.catalog import step
from tests.soak.terminal import seconds


def _is_replicated(owner: Owner) -> bool:
    return owner.is_well() and "replica" in owner.shape


@step(14, _is_replicated, can_be_struck=False)
def host_dies(owner: Owner) -> None:
    node = owner.data_node()
    with machines.without(owner, node):
        plan = json.loads(owner.must(f"node failover {node} --dry-run -o json").out)
        (project,) = (item for item in plan["projects"] if item["project"] == "ledger")
        if len(project["claims"]) == len(owner.claims()):  # Otherwise a first pass is under way.
            _fail_over(owner, node)
        owner.hosts.boot(node)


def _fail_over(owner: Owner, node: str) -> None:
    """The replica has the data from before an open update, so the earlier version may come back."""
    result = json.loads(owner.must(f"node failover {node} --yes -o json").out)
    (project,) = (item for item in result["projects"] if item["project"] == "ledger")
    if project["state"] != "Done":
        owner.judge([Violation(5, "not-recovered", f"the command has ended with {project}")])
    owner.copy_taken = min(owner.copy_taken, seconds(project["takenAt"]))
    owner.promise.nodes = {owner.terminal.node}
    owner.is_in_volumes = not project.get("home")
    if owner.update:
        owner.promise.versions.add(owner.update.old)
    if project.get("home") and owner.source != "folder":
        owner.home = owner.terminal.node
    for event in ("data replaced", "failed over", "moved"):
        owner.note(event)
    machines.expect_answer(owner, "the application does not run on the replica")


@step(6, _is_replicated, can_be_struck=False)
def spare_dies(owner: Owner) -> None:
    """The project's host then boots alone, before and after the owner has named the spare."""
    node = owner.data_node()
    spare = owner.spare_node()
    with machines.without(owner, spare):
        owner.hosts.reboot(node)
        machines.await_advice(owner, spare)
        owner.must(f"node failover {spare} --yes")
        machines.expect_answer(owner, "the application waits for the spare")
        owner.hosts.reboot(node)
        machines.expect_answer(owner, "the application waits for the spare after another boot")
        owner.hosts.boot(spare)
    owner.note("restarted")
