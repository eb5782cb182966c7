"""What the manifests folder and git share of the hold on a Compose project after an upgrade.

A Compose file is read in one way, which a release may change. A project that another release
applied, and that would now come out differently or be refused, keeps its objects until its owner
changes it. So an upgrade restarts no service and gives none another volume.

A source's record names the release that has applied it, or has found that nothing differs.
`filedrop/projects.py` and `gitsource/held_projects.py` decide which projects are held. A project
that another release refused does not start by itself either (for files, see `filedrop/upgrade.py`).
"""

from __future__ import annotations

from edgek.api.codec import structure_lenient
from edgek.api.stored import project_record
from edgek.api.stored.project_record import ProjectRecord
from edgek.cluster.store.api import Store

DIFFERS = "this version of edgek reads it differently"
REFUSED = "this version of edgek refuses it"


def is_edited(store: Store, now: ProjectRecord, author: str) -> bool | None:
    """Return whether a project's own files differ from those that this author last applied, or
    None if those are not recorded.

    A file that only one of the two has does not count, since releases may choose other files."""
    doc = store.get(project_record.key_of(now.project))
    then = project_record.read(structure_lenient(doc) if doc else None)
    if then is None or then.author != author:
        return None
    files = then.files.keys() & now.files.keys()
    variables = then.variables.keys() & now.variables.keys()
    if any(then.files[name] != now.files[name] for name in files):
        return True
    return any(then.variables[name] != now.variables[name] for name in variables)
