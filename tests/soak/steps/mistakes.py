"""Steps in which a service could easily start on the wrong data, or a restore bring it back."""

import shutil
from pathlib import Path

import yaml

from tests.soak import sources, waiting
from tests.soak.owner import Owner
from tests.soak.rules import Violation
from tests.soak.steps import compose, copies, points, stores
from tests.soak.steps.catalog import step


def _is_at_rest(owner: Owner) -> bool:
    return compose.is_at_home(owner) and stores.may_restore(owner) and not owner.on_release


def _home(owner: Owner) -> Path:
    return owner.hosts.path(owner.home, owner.hosts.project_dir(owner.home))


@step(6, _is_at_rest, can_be_struck=False)
def mistake_in_two_projects(owner: Owner) -> None:
    """The ledger's restore starts a backup, which also has the other project's mistake."""
    note = _start_memo(owner)
    copies.back_up(owner)
    points.take_point(owner)
    note.unlink()
    for upload in (_home(owner) / "data" / "files").glob(".*"):
        upload.unlink()
    points.go_to(owner, owner.points[-1], owner.points[-1].name)
    owner.must(f"wait --settled {copies.SCHEDULE} --timeout 3m")
    with owner.terminal.choosing("the older copy"):
        owner.must("project restore memo --at now --yes --timeout 4m")
    if not note.exists():
        owner.judge([Violation(8, "mistake-restored", "`--at now` has not brought the file back")])
    owner.must("project dismiss memo")
    owner.must("project remove memo --yes")
    shutil.rmtree(note.parents[1])


def _start_memo(owner: Owner) -> Path:
    """Start a second project in the ledger's granted folder, and return one of its two files."""
    folder = _home(owner) / "memo"
    (folder / "data").mkdir(parents=True)
    for name in ("note", "other"):
        (folder / "data" / name).write_text(name)
    service = {
        "image": f"{owner.laptop.address}/ledger:{owner.tag}",
        "command": ["sleep", "100000"],
        "stop_grace_period": "1s",
        "volumes": ["./data:/data"],
        "x-edgek": {"data": {"/data": True}},
    }
    (folder / "compose.yaml").write_text(yaml.safe_dump({"services": {"app": service}}))
    owner.hosts.prepare_project(owner.home)
    directory = f"{owner.hosts.project_dir(owner.home)}/memo"
    owner.must(f"compose --project-directory {directory} up --wait")
    return folder / "data" / "note"


@step(6, _is_at_rest, can_be_struck=False)
def move_folder_away(owner: Owner) -> None:
    """Rename ./data while the project is down, and decline to start without it."""
    sources.save(owner)
    compose.take_down(owner, "down")
    data = _home(owner) / "data"
    away = data.rename(data.with_name("data.away"))
    done = compose.up(owner)
    if done.ok or "start empty" not in done.err.lower() or data.exists():
        owner.judge([Violation(5, "started-empty", "`up` has not asked about the missing ./data")])
    away.rename(data)
    owner.hosts.sync(owner.home)
    compose.up_unchanged(owner)


@step(6, _is_at_rest, can_be_struck=False)
def path_in_variable(owner: Owner) -> None:
    """Name ./data by its parent in a variable. A move would leave that path behind."""
    folder = Path(owner.hosts.project_dir(owner.home))
    sources.save(owner)
    file = _home(owner) / "compose.yaml"
    file.write_text(file.read_text().replace("./data:", f"${{APPS}}/{folder.name}/data:"))
    (variables := file.with_name(".env")).write_text(f"APPS={folder.parent}\n")
    compose.up_unchanged(owner)
    waiting.at_rest(owner)
    owner.terminal.node = owner.home
    if owner.edgek(f"project move ledger :{folder}-renamed --yes --timeout 4m").ok:
        owner.judge([Violation(5, "left-behind", "the move has kept a mount of the old folder")])
    variables.unlink()
    sources.save(owner)
    compose.up_unchanged(owner)
