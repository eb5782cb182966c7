"""Steps in which a host has an accident, dies, or is replaced or upgraded."""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from tests.soak import accidents, sources, waiting
from tests.soak.hosts.base import NODES
from tests.soak.owner import Owner
from tests.soak.rules import Violation
from tests.soak.steps import copies
from tests.soak.steps.catalog import step
from tests.soak.terminal import seconds

ALONE = [name for name in accidents.ACCIDENTS if name not in ("ctrl-c", "upgrade")]


@step(6, choices=ALONE, can_be_struck=False)
def accident(owner: Owner, name: str, node: str = "") -> None:
    node = node or owner.data_node()
    owner.terminal.commands.append(f"# {name} strikes")
    owner.log(f"{name} strikes ({node})")
    owner.events.add(name)
    accidents.ACCIDENTS[name](owner, node)
    owner.log(f"{name} is over")


@step(30, Owner.may_upgrade, can_be_struck=False)
def upgrade(owner: Owner) -> None:
    starts = len(owner.laptop.starts)
    accident(owner, "upgrade")
    waiting.at_rest(owner)
    if owner.laptop.starts[starts:]:
        owner.judge([Violation(5, "restarted", "the upgrade has restarted the application")])


@step(10, lambda owner: owner.is_well() and "replica" in owner.shape, can_be_struck=False)
def fail_over(owner: Owner) -> None:
    node = owner.data_node()
    with without(owner, node):
        _recover(owner)
        owner.hosts.boot(node)


@step(2, lambda owner: owner.is_well() and owner.source == "apply", NODES, can_be_struck=False)
def replace_host(owner: Owner, node: str) -> None:
    if node == owner.data_node() and "replica" not in owner.shape:
        if node == owner.home:
            copies.move_away(owner)
        else:
            copies.move_home(owner)
        waiting.at_rest(owner)
    with without(owner, node):
        if node == owner.data_node() and not _recover(owner):
            owner.hosts.boot(node)
            return
        done = owner.edgek(f"node remove {node} --yes")  # as the status advises
        if not done.ok:
            owner.judge([Violation(4, "removal-refused", done.err.strip())])
            owner.must(f"node remove {node} --force --yes")
        owner.hosts.reinstall(node, owner.must("token create").out.strip())
    owner.lose_points(node)
    if node == owner.home:
        sources.create_folder(owner)


@contextmanager
def without(owner: Owner, node: str) -> Iterator[None]:
    """Cut a host's power, and work at the other one once its status says so."""
    terminal = owner.terminal
    terminal.commands.append(f"# {node} dies")
    owner.log(terminal.commands[-1])
    owner.hosts.cut_power(node)
    terminal.node = next(other for other in NODES if other != node)
    await_advice(owner, node)
    yield
    terminal.node = owner.home


def await_advice(owner: Owner, node: str) -> None:
    """Wait until the status names the command for a dead host."""
    advice = f"edgek node failover {node}"
    with owner.terminal.watching():
        if not waiting.until(lambda: advice in str(owner.terminal.status)):
            owner.judge([Violation(4, "death-unnoticed", f"the status does not name {advice}")])


def expect_answer(owner: Owner, otherwise: str) -> None:
    since = time.time()
    if not waiting.until(lambda: owner.client.answer_since(since)):
        owner.edgek("status")
        owner.judge([Violation(5, "not-recovered", otherwise)])


def _recover(owner: Owner) -> bool:
    """Go on from the replicas. Return whether every claim had one."""
    replicas = {claim: copies.newest_copy(owner, claim, "replica") for claim in owner.claims()}
    if not all(replicas.values()):
        return False
    for claim, copy in replicas.items():
        owner.must(f"volume recover {claim} --from {copy['id']} --force")
        owner.copy_taken = min(owner.copy_taken, seconds(copy["time"]))
    owner.promise.nodes = {owner.terminal.node}
    owner.is_in_volumes = True  # Even on the home, a recovery never writes into a stale folder.
    owner.note("data replaced")
    owner.note("moved")
    expect_answer(owner, "the application does not run on the replica")
    return True
