"""How the test files are divided among the tiers, and how the long tier takes them in turn."""

import os
import re
import subprocess
import sys

import pytest

from scripts.lib import long_record, tiers
from tests.support.paths import ROOT

JOURNEYS = {
    "quickstart",
    "second host",
    "adopt",
    "upgrade and undo",
    "protect and the kit",
    "failover and back",
    "move and remove",
    "power cut",
    "upgrade from the release",
}
LIST_STORIES = """import sys, pytest
class Lister:
    def pytest_collection_finish(self, session):
        for item in session.items:
            for mark in item.iter_markers("story"):
                print("\\nstory:", *mark.args)
sys.exit(pytest.main(sys.argv[1:], [Lister()]))
"""
CONFTEST = """import pytest
from tests.conftest import pytest_addoption, pytest_collection_modifyitems, pytest_configure

@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    report = yield
    if report.failed and "starved" in item.path.name:
        report.starved = ["node2 waited"]
    return report
"""
LONG_TEST = """import os, pathlib, pytest
@pytest.mark.long
def test_it():
    name = pathlib.Path(__file__).stem.removeprefix("test_")
    with open(".test-runs/ran", "a+") as ran:
        print(name, os.environ["EDGEK_FIRST_SEED"], file=ran)
    if name in os.environ.get("SKIPPED", ""):
        pytest.skip("needs a program")
    is_first = pathlib.Path(".test-runs/ran").read_text().count(name) == 1
    assert name not in os.environ.get("FAILING", "") or (name == "starved" and not is_first)
"""


class Project:
    """A small repository with edgek's layout, in which the scripts run."""

    def __init__(self, folder):
        self.folder = folder
        self.write(".gitignore", ".test-runs\n__pycache__\n.pytest_cache\n.hypothesis\n")
        self.write("conftest.py", CONFTEST)
        self.write("pytest.ini", "[pytest]\nmarkers =\n long\n story\n")
        self.git("init", "-b", "main")

    def write(self, names, text=""):
        for name in names.split():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)

    def git(self, *words):
        command = ["git", "-c", "user.name=t", "-c", "user.email=t@t", *words]
        return subprocess.check_output(command, cwd=self.folder, text=True)

    def commit(self):
        self.git("add", ".")
        self.git("commit", "--allow-empty", "-m.")
        return self.git("rev-parse", "HEAD")[:8]

    def run(self, *words, **variables):
        env = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT), **variables}
        # With -P, `tests` is edgek's package and not the project's folder.
        command = [sys.executable, "-P", "-m", *words]
        return subprocess.run(command, cwd=self.folder, env=env, capture_output=True, text=True)

    def listed(self, script, *words):
        done = self.run(f"scripts.lib.{script}", *words)
        assert done.returncode == 0, done.stderr
        return [name.removeprefix("tests/").removesuffix(".py") for name in done.stdout.split()]

    def run_long(self, *options, **variables):
        """Return the run, and the names and seeds of the files that it started."""
        subprocess.run(["rm", "-rf", self.folder / ".test-runs"], check=True)
        self.write(".test-runs/ran")
        quick = {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables}
        done = self.run("scripts.lib.long_run", ".test-runs", "--workers=1", *options, **quick)
        ran = (self.folder / ".test-runs/ran").read_text().splitlines()
        return done, [tuple(line.split()) for line in ran]

    def record(self):
        lines = (self.folder / long_record.RECORD).read_text().splitlines()
        rows = [line.split("\t") for line in lines if not line.startswith("#")]
        return {re.search(r"test_(\w+)\.py", name)[1]: tuple(rest[1:]) for name, *rest in rows}


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


@pytest.mark.parametrize(
    ("touched", "chosen"),
    [
        ("", ""),
        ("edgek/network/dns/deep/old.py", "shell/network/dns/test_a unit/network/dns/test_a"),
        ("edgek/network/new.py", "unit/network/test_a"),
        ("edgek/cluster/gossip/new.py", "unit/cluster/gossip/test_a"),
        ("edgek/cluster/store/core.py", "unit/cluster/gossip/test_a"),
        ("edgek/util/net/outbound.py", "unit/network/links/test_a"),
        ("edgek/config.py", "unit/test_config"),
        ("edgek/procedures/move/planning.py", "simulation/commands/test_project_moves"),
        ("tests/unit/network/test_a.py tests/e2e/test_a.py", "unit/network/test_a"),
        ("tests/support/cluster/kit.py", "unit/cluster/gossip/test_a"),
        ("tests/unit/cluster/peers.py", "unit/cluster/gossip/test_a"),
    ],
)
@pytest.mark.parametrize("committed", [False, True])
def test_changed_chooses_the_nearest_tests(project, touched, chosen, committed):
    project.write("edgek/network/dns/deep/old.py tests/unit/test_config.py")
    project.write("tests/unit/network/test_a.py")
    project.write("tests/unit/network/links/test_a.py", "from edgek.util.net import outbound")
    project.write("tests/simulation/commands/test_project_moves.py")
    for folder in ("unit", "shell", "integration"):
        project.write(f"tests/{folder}/network/dns/test_a.py")
    project.write("tests/unit/cluster/peers.py", "from tests.support.cluster.kit import a")
    imports = "from edgek.cluster.store import codec, core\nfrom tests.unit.cluster.peers import a"
    project.write("tests/unit/cluster/gossip/test_a.py", imports)
    project.commit()
    project.git("switch", "-c", "work")
    project.write(touched, "new")
    if committed:
        project.commit()
    assert project.listed("changed", "unit", "shell", "simulation") == chosen.split()


@pytest.mark.parametrize("slowness", [1, 3])
def test_the_tiers_follow_the_durations_of_any_machine(project, slowness):
    seconds = {"unit/a/test_tiny": 1, "unit/b/test_small": 19, "unit/c/test_large": 80}
    seconds |= {"integration/test_small": 1, "integration/test_large": 99, "e2e/test_story": 0.1}
    project.write(" ".join(f"tests/{name}.py" for name in (*seconds, "shell/test_new")))
    rows = [f"tests/{name}.py\t{each * slowness}\n" for name, each in seconds.items()]
    project.write(str(tiers.DURATIONS), tiers.HEADER + "".join(rows))
    project.commit()
    first = ["unit/b/test_small", "unit/a/test_tiny", "shell/test_new"]
    assert project.listed("tiers", "first", "cores") == first
    assert project.listed("tiers", "stories", "cores") == ["unit/c/test_large"]
    assert project.listed("tiers", "first", "hosts") == ["integration/test_small"]
    second = ["integration/test_large", "e2e/test_story"]
    assert project.listed("tiers", "stories", "hosts") == second
    assert project.listed("tiers", "quick") == first[1:]
    project.write("edgek/c/part.py")
    assert project.listed("tiers", "quick") == ["unit/c/test_large", *first[1:]]


def test_every_file_is_in_exactly_one_stage_of_ci(monkeypatch):
    monkeypatch.chdir(ROOT)
    stages = [(tier, stage) for tier in ("first", "stories") for stage in ("cores", "hosts")]
    listed = [ROOT / file for stage in stages for file in tiers.files_of(*stage)]
    every = set(ROOT.glob("tests/**/test_*.py")) - set(ROOT.glob("tests/machine/test_*.py"))
    assert sorted(listed) == sorted(every)


def test_each_journey_has_a_story():
    files = [file for file in ROOT.glob("tests/installed/*.py") if "mark.story" in file.read_text()]
    command = [sys.executable, "-c", LIST_STORIES, "--collect-only", "-qq", "-mnot long", *files]
    listed = subprocess.check_output(command, cwd=ROOT, text=True)
    assert set(re.findall(r"^story: (.*)", listed, re.MULTILINE)) == JOURNEYS


@pytest.mark.parametrize(
    ("marks", "said"),
    [
        ('[getattr(pytest.mark, "long")]', "the long tier would miss"),
        ('[pytest.mark.long, pytest.mark.story("adopt")]', "is a story"),
    ],
)
def test_a_mark_that_hides_a_test_is_refused(project, marks, said):
    project.write("test_a.py", f"import pytest\npytestmark = {marks}\ndef test_it(): pass")
    done = project.run("pytest", "-m", "not long")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR
    assert said in done.stderr


def test_the_most_urgent_long_files_come_first(project):
    names = ["current", "failed", "moves", "newer", "older", "trash", "unknown"]
    project.write(" ".join(f"tests/e2e/test_{name}.py" for name in names), LONG_TEST)
    project.write("tests/e2e/test_short.py")
    older, newer = project.commit(), project.commit()
    project.write("edgek/storage/trash.py")
    current = project.commit()
    passed = dict.fromkeys(names, newer) | {"older": older, "current": current, "unknown": "0" * 8}
    rows = [
        f"tests/e2e/test_{name}.py\t1\t{commit}\t{7 if name == 'failed' else '-'}\n"
        for name, commit in passed.items()
    ]
    project.write(str(long_record.RECORD), "".join(rows))
    project.commit()

    def order():
        script = "from scripts.lib.long_record import *; print(*(f.stem for f in due(read())))"
        project.write(".test-runs/order.py", script)
        done = project.run("order", PYTHONPATH=f"{ROOT}:.test-runs")
        return done.stdout.replace("test_", "").split()

    assert order() == ["failed", "unknown", "trash", "older", "moves", "newer"]
    project.write("edgek/procedures/move/planning.py")
    assert order() == ["failed", "moves", "unknown", "trash", "older", "newer", "current"]


def test_a_long_run_goes_on_from_its_record_and_keeps_a_failing_seed(project):
    project.write("tests/e2e/test_bad.py tests/e2e/test_good.py", LONG_TEST)
    first = project.commit()
    seed = str(int(first[:6], 16))
    done, ran = project.run_long(FAILING="bad")
    assert (done.returncode, ran) == (1, [("bad", seed), ("good", seed)]), done.stdout + done.stderr
    assert f"EDGEK_FIRST_SEED={seed} scripts/test --long tests/e2e/test_bad.py" in done.stdout
    assert project.record() == {"bad": ("-", seed), "good": (first, "-")}

    done, ran = project.run_long("tests/e2e", EDGEK_FIRST_SEED="5")
    assert (done.returncode, ran) == (0, [("bad", "5"), ("good", "5")])
    assert project.record()["bad"][1] == seed, "another seed says nothing about the kept one"
    for narrowing in ("EDGEK_SEEDS", "EDGEK_PHOTOS"):
        done, ran = project.run_long(**{narrowing: "7"})
        assert (done.returncode, ran) == (1, [])
        assert f"takes no {narrowing}" in done.stderr

    second = project.commit()
    done, ran = project.run_long(EDGEK_RIG_CACHE="cache")
    assert (done.returncode, ran) == (0, [("bad", seed)])
    assert project.record() == {"bad": (second, "-"), "good": (first, "-")}


def test_a_file_that_would_end_too_late_is_left(project):
    project.write(
        "tests/e2e/test_hour.py tests/e2e/test_minute.py tests/e2e/test_new.py", LONG_TEST
    )
    rows = "tests/e2e/test_hour.py\t3600\t-\t-\ntests/e2e/test_minute.py\t60\t-\t-\n"
    project.write(str(long_record.RECORD), rows)
    project.commit()
    done, ran = project.run_long("--minutes=30")
    assert [name for name, _ in ran] == ["minute", "new"]
    assert "2 passed, 0 failed, 0 had skipped tests, 1 are left" in done.stdout


@pytest.mark.parametrize("cause", ["skipped", "uncommitted"])
def test_only_a_whole_pass_of_a_commit_is_recorded(project, cause):
    project.write("tests/e2e/test_one.py", LONG_TEST)
    project.commit()
    if cause == "uncommitted":
        project.write("edgek/new.py")
    done, ran = project.run_long(SKIPPED="one" if cause == "skipped" else "")
    assert (done.returncode, len(ran)) == (0, 1)
    assert project.record() == {"one": ("-", "-")}


def test_a_starved_long_file_runs_once_more(project):
    project.write("tests/e2e/test_starved.py", LONG_TEST)
    commit = project.commit()
    done, ran = project.run_long(FAILING="starved")
    assert (done.returncode, len(ran)) == (0, 2)
    assert project.record() == {"starved": (commit, "-")}


def test_the_first_seed_chooses_the_examples_of_property_tests(project):
    test = "from hypothesis import given, strategies\n@given(strategies.integers())\n"
    project.write("test_a.py", test + "def test_it(number): print('drawn', number)")

    def drawn(seed):
        done = project.run("pytest", "-s", EDGEK_EXAMPLES="5", EDGEK_FIRST_SEED=seed)
        return re.findall(r"drawn (\S+)", done.stdout)

    assert drawn("1") == drawn("1") != drawn("2")
