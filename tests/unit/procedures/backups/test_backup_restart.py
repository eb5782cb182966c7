"""A backup starts again if a move replaces a volume that it has listed."""

import json
import tarfile
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from edgek.api.kinds.persistentvolume import DISCARD, FROM_COPY
from edgek.cli.backup import backup
from edgek.cli.root import run
from edgek.client.failure import Failure
from edgek.procedures.backups import age, archive
from tests.support.objects.files import tar


class Agent:
    """Lists the unreadable volume `old` once, and then `new`. `states` are old's annotations."""

    def __init__(self, states):
        self.states, self.names = list(states), ["old", "new"]

    def stream(self, path):
        if path.endswith("/cluster"):
            volume = {"name": self.names.pop(0), "namespace": "a", "claim": "b", "node": "n1"}
            about = {key: [] for key in ("missing", "images", "warnings", "volumeWarnings")}
            about |= {"header": {}, "volumes": [volume]}
            lines = [json.dumps(doc).encode() for doc in (about, {"authority": {}})]
            return SimpleNamespace(lines=lambda: iter(lines))
        if path.endswith("=new"):
            return SimpleNamespace(chunks=lambda: iter([tar(("rows", tarfile.REGTYPE, ""))]))
        raise Failure("not found", reason="NotFound")

    def get(self, path):
        assert path.endswith("/persistentvolumes/old")
        if not self.states:
            raise Failure("not found", reason="NotFound")
        return {"metadata": {"annotations": self.states.pop(0)}}

    def another(self):
        return self

    def close(self):
        pass


def verified(file, *_):
    file.seek(0)
    return archive._verified(archive.streams(file))


@pytest.mark.parametrize(
    ("states", "code"),
    [([], 0), ([{DISCARD: "true"}], 0), ([{FROM_COPY: "move"}, {}], 0), ([{}], 1)],
)
def test_only_a_replaced_volume_restarts_it(tmp_path, monkeypatch, capfd, states, code):
    agent = Agent(states)
    monkeypatch.setattr(backup, "Client", lambda: agent)
    monkeypatch.setattr(age, "encrypting", lambda file, *_: nullcontext(file))  # That is slow.
    monkeypatch.setattr(archive, "verify", verified)
    monkeypatch.chdir(tmp_path)
    (tmp_path / "pass").write_text("a long enough passphrase")
    assert run(["backup", "b.age", "--passphrase-file=pass", "--volumes"]) == code
    assert ("1 volume" in capfd.readouterr().out) == (code == 0)
