"""What `scripts/test` makes of the exit codes and the records of its test runs."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import time
from collections import deque
from pathlib import Path

import pytest

from tests.conftest import missing_program
from tests.support import starvation
from tests.support.paths import ROOT


@pytest.mark.parametrize(
    ("first", "others", "code"),
    [
        ("true", "yes two", 2),
        ("true", "yes", 0),
        ("false", "yes", 1),
        ("false", "two yes", 2),
        ("true", "false yes", 1),
    ],
)
def test_runs_beside_each_other_end_with_the_worst_code(first, others, code):
    script = f"""set -euo pipefail
    . scripts/lib/beside.sh
    yes() {{ echo good; }}
    two() {{ echo bad; exit 2; }}
    beside {first} {others}"""
    ran = subprocess.run(["bash", "-c", script], cwd=ROOT, capture_output=True, text=True)
    assert ran.returncode == code, ran.stderr
    said = {"yes": "good\n", "two": "bad\n", "false": ""}
    assert ran.stdout == "".join(f"=== meanwhile: {o}\n{said[o]}" for o in others.split())


CONFTEST = """import pytest
from tests.conftest import pytest_addoption, pytest_configure

@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed and "starved" in item.name:
        report.starved = ["node2 waited"]
    return report
"""
TESTS = """import os, pathlib, pytest
@pytest.mark.parametrize("name", ["plain", "starved", "starved-always"])
def test_it(name):
    tried = pathlib.Path(name)
    first = not tried.exists()
    tried.touch()
    assert name not in os.environ["FAILING"].split() or not (first or "always" in name)
"""


def write_project(folder, tests):
    for name, text in {
        ".venv/bin/python": f'#!/bin/sh\nexec {sys.executable} "$@"',
        "scripts/lib/report.py": (ROOT / "scripts/lib/report.py").read_text(),
        "conftest.py": CONFTEST,
        "pytest.ini": "",
        **tests,
    }.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
        (folder / name).chmod(0o755)


def run_stages(folder, stages, **variables):
    end = "stages_second_try; stages_end"
    script = f"set -euo pipefail; . {ROOT}/scripts/lib/stages.sh; {stages}; {end}"
    env = {**os.environ, **variables, "PYTHONPATH": str(ROOT)}
    return subprocess.run(
        ["bash", "-c", script], cwd=folder, env=env, capture_output=True, text=True
    )


@pytest.mark.parametrize(
    ("failing", "code", "said"),
    [
        ("", 0, "second tries: none"),
        ("starved", 0, "PASSED ALONE\n    test_a.py::test_it[starved]\n    node2 waited"),
        ("plain", 1, "FAILED\n    test_a.py::test_it[plain]\n    no host was starved"),
        ("plain starved", 1, "second tries: none"),
        ("starved-always", 1, "FAILED TWICE"),
        ("starved import", 1, "FAILED\n    test_b.py"),
    ],
)
@pytest.mark.long
def test_only_a_starved_host_earns_a_second_try(tmp_path, failing, code, said):
    second = f"assert 'import' not in {failing!r}\ndef test_it(): pass"
    write_project(tmp_path, {"test_a.py": TESTS, "test_b.py": second})
    options = f"-n {int(failing == 'starved')} --continue-on-collection-errors"
    done = run_stages(tmp_path, f"stages_begin first; stage first {options}", FAILING=failing)
    assert done.returncode == code, done.stdout + done.stderr
    assert said in done.stdout
    assert " s stage first, from second " in done.stdout
    assert " s test_a.py\n" in next(tmp_path.glob(".test-runs/*/times.txt")).read_text()
    (record,) = tmp_path.glob(".test-runs/*/first.jsonl")
    assert len([json.loads(line)["seconds"] for line in record.read_text().splitlines()]) == 4


def test_the_record_has_the_output_of_a_failed_test(tmp_path):
    tests = "def test_good(): print('fine')\ndef test_bad(): print('a clue'); assert False"
    write_project(tmp_path, {"test_a.py": tests})
    run_stages(tmp_path, "stages_begin first; stage first -n 1")
    (record,) = tmp_path.glob(".test-runs/*/first.jsonl")
    outputs = [json.loads(line).get("output") for line in record.read_text().splitlines()]
    assert outputs == [None, {"Captured stdout call": "a clue\n"}]


@pytest.mark.parametrize(
    ("waited", "found"),
    [
        ([0, 0.5, 1.0, 1.5, 1.9], (1.9, 2.0)),
        ([0, 0, 0, 0, 2.5], (2.5, 2.0)),  # The kernel counts a wait when it ends.
        ([0, 0.4, 0.8, 1.2, 1.6], None),  # A busy machine is no excuse.
        ([0, 0.5, 1.0, 1.5], None),
        ([0, 9, 9, 9, 9, 9], None),
    ],
)
def test_starvation_is_nearly_no_processor_for_two_seconds(waited, found):
    samples = deque((n / 2, seconds) for n, seconds in enumerate(waited))
    assert starvation.starved(samples) == found


def test_a_starved_process_gives_evidence_and_a_stopped_one_does_not(tmp_path, monkeypatch):
    monkeypatch.setattr(starvation, "RUN", tmp_path)
    monkeypatch.setattr(starvation, "clusters", {"lab"})
    spin = ["taskset", "-c", str(min(os.sched_getaffinity(0))), "sh", "-c", "while :; do :; done"]
    busy, weak, stopped = (subprocess.Popen(["nice", f"-{n}", *spin]) for n in (0, 19, 0))
    try:
        stopped.send_signal(signal.SIGSTOP)
        for host, process in (("weak", weak), ("stopped", stopped)):
            (tmp_path / "lab" / host).mkdir(parents=True)
            (tmp_path / "lab" / host / "agent.pid").write_text(str(process.pid))
        deadline = time.monotonic() + 60
        with starvation.watching() as evidence:
            while not evidence and time.monotonic() < deadline:
                time.sleep(0.1)
    finally:
        for process in (busy, weak, stopped):
            process.kill()
            process.wait()
    assert {re.search(r"agent of (\w+) waited", line)[1] for line in evidence} == {"weak"}


def test_every_folder_of_tests_is_a_package():
    """Otherwise pytest takes two files of one name for the same module."""
    folders = {file.parent for file in (ROOT / "tests").glob("*/*/**/test_*.py")}
    assert [folder for folder in folders if not (folder / "__init__.py").exists()] == []


@pytest.mark.parametrize(("uid", "ci", "code"), [(0, "true", 1), (0, "", 0), (1000, "true", 0)])
def test_a_failed_installation_stops_only_root_in_ci(uid, ci, code):
    script = f"""set -euo pipefail; . scripts/lib/packages.sh; CI={ci} EDGEK_SKIP_MISSING=
    id() {{ echo {uid}; }}
    apt-get() {{ return 100; }}
    if_possible packages_ensure no-such-package
    echo $EDGEK_SKIP_MISSING"""
    done = subprocess.run(["bash", "-c", script], cwd=ROOT, capture_output=True, text=True)
    assert (done.returncode, done.stdout) == (code, "" if code else "yes\n")
    assert "no-such-package" in done.stderr


def test_only_a_missing_program_excuses_a_test():
    with pytest.raises(FileNotFoundError) as program:
        subprocess.run(["no-such-program"])
    with pytest.raises(FileNotFoundError) as file:
        Path("no-such-file").read_text()
    assert missing_program(ExceptionGroup("", [program.value])) == "no-such-program"
    assert missing_program(ExceptionGroup("", [program.value, AssertionError()])) == ""
    assert missing_program(file.value) == ""


# Like pip, it takes a package for installed once its metadata exists, and writes commands last.
PIP = """import os, pathlib, signal
metadata = pathlib.Path(".venv/tool.dist-info")
if not metadata.exists():
    metadata.mkdir()
    if os.environ["KILLED"]:
        os.killpg(0, signal.SIGKILL)
    pathlib.Path(".venv/bin/tool").touch()
"""


def test_an_environment_whose_installation_was_killed_is_made_again(tmp_path):
    (tmp_path / "pip.py").write_text(PIP)
    (tmp_path / "pyproject.toml").write_text("project.dependencies = ['tool']")
    (tmp_path / "edgek/cli").mkdir(parents=True)
    (tmp_path / "edgek/cli/main.py").write_text("def main(): pass")
    script = f"""set -euo pipefail
    . {ROOT}/scripts/lib/venv.sh
    without_pip() {{ {sys.executable} "$@" --without-pip; }}
    venv_python() {{ echo without_pip; }}
    venv_ensure"""

    def ensure(killed=""):
        env = {"PATH": os.environ["PATH"], "KILLED": killed}
        return subprocess.call(["bash", "-c", script], cwd=tmp_path, env=env, process_group=0)

    assert ensure(killed="yes") == -signal.SIGKILL
    assert ensure() == 0
    assert (tmp_path / ".venv/bin/tool").exists()
    assert ensure(killed="yes") == 0, "a finished environment was made again"
