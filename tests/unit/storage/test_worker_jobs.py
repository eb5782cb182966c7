"""The worker does only the jobs of its table."""

import json
import subprocess
import sys

import pytest

from edgek.storage.copies.workers import worker_command
from edgek.storage.layout import on_disk
from edgek.storage.worker import jobs
from edgek.storage.worker.wire import Failed


def test_an_unknown_job_is_refused_and_deletes_nothing(tmp_path):
    file = tmp_path / on_disk.COPIES / "replica-r/1/data/rows"
    file.parent.mkdir(parents=True)
    file.write_text("one")
    *program, job = worker_command("remove", directory=str(tmp_path), name="replica-r")
    done = subprocess.run([*program, job.replace('"remove"', '"discrad"')], capture_output=True)
    assert done.returncode == 1
    assert json.loads(done.stderr)["message"] == "the worker has no job 'discrad'"
    assert file.read_text() == "one"
    subprocess.run([*program, job], check=True)
    assert not file.exists()


def test_the_agent_cannot_start_an_unknown_job():
    with pytest.raises(Failed, match="no job 'discrad'"):
        worker_command("discrad")


def test_a_job_is_described_without_loading_its_code():
    code = (
        "import sys; from edgek.storage.worker import jobs; jobs.DAMAGE(place='x'); "
        "print([name for name in sys.modules if 'worker.transfer' in name])"
    )
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "[]\n"
    assert jobs.DAMAGE(place="x") == ("damage", {"place": "x"})
