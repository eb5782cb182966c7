"""Steps that edit, restart, stop and start the project, or change its source."""

import re

from tests.soak import remedies, sources, waiting
from tests.soak.owner import APP, Owner
from tests.soak.rules import Violation
from tests.soak.steps.catalog import step


def _is_applied(owner: Owner) -> bool:
    return owner.runs() and owner.source == "apply"


@step(6, Owner.runs)
def edit_variable(owner: Owner) -> None:
    owner.setting += 1
    sources.deliver(owner)
    owner.note("edited")
    owner.note("restarted")


@step(13, Owner.runs)
def restart(owner: Owner) -> None:
    starts = len(owner.laptop.starts)
    owner.must(f"rollout restart {APP}")
    owner.note("restarted")
    if not waiting.until(lambda: owner.laptop.starts[starts:] or owner.is_struck()):
        owner.judge([Violation(5, "not-restarted", "the application has not started again")])


@step(2, Owner.runs)
def stop(owner: Owner) -> None:
    owner.must("stop -n ledger --all")
    owner.expect("stopped")


@step(40, lambda owner: owner.state == "stopped")
def start(owner: Owner) -> None:
    done = owner.must("start -n ledger --all")
    for advised in re.findall(r"run: edgek (start .*)", done.out + done.err):
        owner.must(advised)
    owner.expect("running")


@step(1, _is_applied)
def down(owner: Owner) -> None:
    owner.must(f"delete -f {owner.hosts.project_dir(owner.home)} --ignore-not-found")
    owner.expect("down")


@step(40, lambda owner: owner.state == "down")
def up(owner: Owner) -> None:
    sources.bring_up(owner)


@step(13, _is_applied)
def down_up(owner: Owner) -> None:
    down(owner)
    up(owner)


@step(4, Owner.is_well, ("apply", "folder", "git"))
def change_source(owner: Owner, source: str) -> None:
    former = owner.source
    owner.source = source
    if source == "git":
        sources.add_git_source(owner)
        owner.must("sync site --wait --timeout 2m")
    elif former == "git":
        owner.must("delete gitsource/site --ignore-not-found")
    if former == "folder" and source != "folder":
        owner.wait_out_accident()
        sources.dropped_file(owner).unlink()
        owner.hosts.sync(owner.home)
    if former == "folder" and source == "apply":
        owner.must(f"wait --for delete {APP} --timeout 2m")
        sources.bring_up(owner)
    else:
        sources.deliver(owner)


@step(10, lambda owner: owner.put_off, can_be_struck=False)
def follow_remedy(owner: Owner) -> None:
    remedies.follow(owner, waiting.at_rest(owner).status, has_waited=False)
