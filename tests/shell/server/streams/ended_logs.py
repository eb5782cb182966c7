"""Gives a test server the kept log of a pod that is gone."""

from edgek.api.meta import ObjectKey
from edgek.pods.logs import ended

DEFAULT = ObjectKey("Namespace", "", "default")


def keep(server, text, removed_at=1.0, uid="u"):
    state_dir = server.config.state_dir
    (state_dir / "pods").mkdir(parents=True)
    for name in ("last", "previous"):
        lines = (f"2027-01-01T00:00:00Z stdout F {word}\n" for word in (name, text))
        (state_dir / name).write_text("".join(lines))
    where = server.store.get(DEFAULT)["metadata"]["uid"]
    record = ended.Record("default", where, "web", uid, "Pod/web", "", ["c", "d"], 0, removed_at, 0)
    last, previous = ended.Run(state_dir / "last"), ended.Run(state_dir / "previous")
    ended.save(state_dir, record, {"c": [last, previous], "d": [last]})
