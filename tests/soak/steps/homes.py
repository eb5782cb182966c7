"""Steps that give the whole project another home."""

from tests.soak import waiting
from tests.soak.owner import Owner
from tests.soak.rules import Violation
from tests.soak.steps.catalog import step

CUT_SHARE = 0.25


def _is_away(owner: Owner) -> bool:
    return owner.can_be_rehomed() and owner.data_node() != owner.home


@step(9, Owner.can_be_rehomed, cut_share=CUT_SHARE)
def move_project(owner: Owner) -> None:
    _make_home(owner, owner.spare_node())


@step(20, _is_away, cut_share=CUT_SHARE)
def settle_in(owner: Owner) -> None:
    """Make the host that has the data the project's home, as after a failover."""
    _make_home(owner, owner.data_node())


def _can_rename(owner: Owner) -> bool:
    return owner.can_be_rehomed() and owner.uses_folder() and not owner.on_release


@step(8, _can_rename, ("by-edgek", "by-hand"), can_be_struck=False)
def rename_folder(owner: Owner, way: str) -> None:
    """Rename the project's folder, and then give it the name that the other steps know."""
    usual = owner.hosts.project_dir(owner.home)
    other = f"{usual}-renamed"
    owner.terminal.node = owner.home
    done = owner.should(f"project move ledger :{other} --yes --timeout 4m")
    if not done.ok:
        return
    if "This renames" not in done.out:
        owner.judge([Violation(5, "not-renamed", f"a move within one disk: {done.out}")])
    if way == "by-hand":
        owner.hosts.path(owner.home, other).rename(owner.hosts.path(owner.home, usual))
    owner.must(f"project move ledger :{usual} --yes --timeout 4m")
    owner.hosts.sync(owner.home)


def _make_home(owner: Owner, node: str) -> None:
    """The owner works on the new host, because light hosts have no SSH."""
    owner.terminal.node = node
    if not owner.should(f"project move ledger {node} --yes --timeout 4m").ok:
        owner.wait_out_accident()
        waiting.at_rest(owner)
        claim = owner.must(f"get pvc/{owner.claims()[0].split('/')[1]} -n ledger -o yaml").out
        if f"edgek.dev/folder-node: {node}" not in claim or node == owner.home:
            owner.terminal.node = owner.home
            return
    owner.home = node
    owner.is_in_volumes = False
    owner.promise.nodes = {node}
    owner.note("data replaced")
    owner.note("moved")
    is_as_in_file = owner.promise.settings == {owner.setting}  # A restore may have changed that.
    if owner.runs() and is_as_in_file and not owner.strike and not owner.put_off:
        _apply_there(owner)


def _apply_there(owner: Owner) -> None:
    """The file that edgek has put into the new folder must apply without any effect."""
    waiting.at_rest(owner)
    starts = len(owner.laptop.starts)
    done = owner.must(f"apply -f {owner.hosts.project_dir(owner.home)}")
    waiting.at_rest(owner)
    if "files here are not used" in done.err or owner.laptop.starts[starts:]:
        owner.judge([Violation(5, "not-at-home", f"an apply in the new folder: {done.err}")])
