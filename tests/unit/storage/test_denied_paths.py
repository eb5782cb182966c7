"""A path that edgek may not use is told by the type of the error, so that a grant is advised."""

import errno
import json
import subprocess
import sys
from types import SimpleNamespace

import pytest
import trio

from edgek.errors import PathDenied, Unavailable
from edgek.storage.copies import relay
from edgek.storage.local.disks import Disks

# The tests may run as root, who can write everywhere.
WORKER = (
    "import os; from edgek.storage.worker.main import main; os.access = lambda *_: False; main()"
)


@pytest.mark.parametrize(("name", "kind"), [("folder", PathDenied), ("file", Unavailable)])
def test_a_worker_says_whether_it_was_denied(tmp_path, name, kind):
    (tmp_path / "file").touch()
    job = {
        "do": "check",
        "folder": str(tmp_path / name),
        "parts": [],
        "source": "",
        "replaces": True,
    }
    argv = [sys.executable, "-c", WORKER, json.dumps(job)]
    done = subprocess.run(argv, input=b"", capture_output=True, check=False)
    assert type(relay.error_of("restore", json.loads(done.stderr))) is kind


@pytest.mark.parametrize(("code", "kind"), [(errno.EACCES, PathDenied), (errno.EIO, Unavailable)])
def test_an_inspection_goes_by_the_errno(tmp_path, code, kind):
    async def ask(*_):
        return [{"errno": code, "error": "in other words"}]

    with pytest.raises(Unavailable) as caught:
        trio.run(Disks(SimpleNamespace(ask=ask)).inspect, str(tmp_path))
    assert caught.type is kind
