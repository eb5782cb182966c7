"""Gets the Compose file to edgek: by `edgek apply`, the manifests folder or git."""

import json
import os
from pathlib import Path

from tests.soak.ledger import project
from tests.soak.owner import Owner


def create_folder(owner: Owner) -> None:
    """Make the project's folder on its home, with empty folders for the data."""
    folder = owner.hosts.path(owner.home, owner.hosts.project_dir(owner.home))
    for name in project.folders(owner.shape):
        (folder / name).mkdir(parents=True, exist_ok=True)
    _save(folder / "compose.yaml", _text(owner))
    owner.hosts.prepare_project(owner.home)
    owner.hosts.sync(owner.home)


def save(owner: Owner) -> None:
    """Save the file in the project's folder, with the owner's tag and setting."""
    path = owner.hosts.path(owner.home, owner.hosts.project_dir(owner.home)) / "compose.yaml"
    _save(path, _text(owner))


def deliver(owner: Owner) -> None:
    """Save the file with the owner's tag and setting, and have it applied."""
    owner.wait_out_accident()
    owner.terminal.commands.append(f"# compose.yaml has {owner.tag} and SETTING={owner.setting}")
    owner.log(owner.terminal.commands[-1])
    settings = {owner.setting}
    if owner.source == "git":
        owner.laptop.git.commit({"compose.yaml": _text(owner)})
        owner.must("sync site --wait --timeout 2m")
    elif owner.source == "folder":
        _save(dropped_file(owner), _text(owner))
        owner.edgek("wait --settled --fail-fast --timeout 15s")  # It reads the folder first.
    else:
        folder = owner.hosts.project_dir(owner.home)
        save(owner)
        if "the earlier image and settings keep running" in owner.must(f"apply -f {folder}").err:
            settings = owner.promise.settings
        owner.recorded = owner.tag, owner.setting
    owner.promise.settings = settings


def bring_up(owner: Owner) -> None:
    """Apply a project that has no workload. Its tag may be resolved anew."""
    deliver(owner)
    owner.promise.versions.add(owner.laptop.images.tags[owner.tag])
    owner.expect("running")
    owner.note("recreated")


def add_git_source(owner: Owner) -> None:
    owner.laptop.git.commit({"compose.yaml": _text(owner)})
    spec = {"url": f"http://{owner.laptop.address}{owner.laptop.git.path}", "branch": "main"}
    apply_object(owner, "GitSource", "site", spec)


def apply_object(owner: Owner, kind: str, name: str, spec: dict[str, object]) -> None:
    doc = {"apiVersion": "edgek.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
    owner.must("apply -f -", json.dumps(doc))


def dropped_file(owner: Owner) -> Path:
    return owner.hosts.path(owner.home, owner.hosts.manifests_dir(owner.home)) / "compose.yaml"


def _text(owner: Owner) -> str:
    return project.compose_file(owner.shape, owner.laptop.address, owner.tag, owner.setting)


def _save(path: Path, text: str) -> None:
    with path.open("w") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())
