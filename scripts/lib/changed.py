"""Finds the test files that are nearest to a change.

Usage: python -m scripts.lib.changed FOLDER…      for example: unit shell simulation

It prints those below the given folders of tests/, a path on each line. The change is every file
that is new, or differs from the commit at which this branch left `main`.
"""

import functools
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path

TESTS = Path("tests")
MIRRORS = ("unit", "shell", "integration")  # These have the folders of the source.
COMPARED = ("controllers", "server")  # tests/reference compares these with Kubernetes.
FEW = 30  # A module that more tests import is a basis of them all, and no subject of theirs.
IMPORT = re.compile(r"^ *(?:from ([\w.]+) import (\([^)]*|.*)|import ([\w.]+))", re.MULTILINE)


def git(*arguments: str, check: bool = True) -> list[str]:
    done = subprocess.run(["git", *arguments], stdout=subprocess.PIPE, text=True, check=check)
    return [word for word in re.split("[\0\n]", done.stdout) if word]


def differing_from(commit: str) -> list[Path]:
    """Return the files of the working tree that are not as they were at a commit."""
    differing = git("diff", "-z", "--name-only", "--no-renames", commit, "--")
    return [Path(name) for name in differing + git("ls-files", "-z", "-o", "--exclude-standard")]


def touched() -> list[Path]:
    if not Path(".git").exists():  # It is an unpacked archive.
        return []
    (base,) = git("merge-base", "HEAD", "main", check=False) or ["HEAD"]
    return differing_from(base)


@functools.cache
def all_tests() -> list[Path]:
    return sorted(TESTS.rglob("test_*.py"))


@functools.cache
def importers_by_module() -> dict[str, set[Path]]:
    found = defaultdict(set)
    for file in TESTS.rglob("*.py"):
        for package, names, module in IMPORT.findall(file.read_text()):
            members = [f"{package}.{name}" for name in re.findall(r"\w+", names)]
            for imported in (package or module, *members):
                found[imported].add(file)
    return found


def importers(file: Path) -> set[Path]:
    """Return the files of tests/ that import the module in `file`."""
    return importers_by_module()[".".join(file.with_suffix("").parts)]


def below(folder: Path, files: Iterable[Path]) -> set[Path]:
    return {file for file in files if file.parts[: len(folder.parts)] == folder.parts}


@functools.cache
def words(*names: str) -> frozenset[str]:
    """Return the words of some names, each in the singular."""
    return frozenset(word.removesuffix("s") for name in names for word in name.split("_"))


def mirrored_tests(file: Path) -> set[Path]:
    """Return the tests of the module's subpackage, or else the loose ones of its package, and
    those of its package that import it."""
    found = set()
    for mirror in MIRRORS:
        package = TESTS.joinpath(mirror, *file.parts[1:-1][:1])
        subpackage = package / file.parts[2] if len(file.parts) > 3 else None
        tests = below(package, all_tests())
        if subpackage and subpackage.is_dir():
            found |= below(subpackage, tests)
        else:
            found |= {test for test in tests if test.parent == package}
        found |= tests & importers(file)
    return found


def few_importers(file: Path) -> set[Path]:
    """Return the tests of any package that import the module, unless a great many do."""
    tests = importers(file).intersection(all_tests())
    return tests if len(tests) <= FEW else set()


def named_tests(file: Path, widely: bool) -> set[Path]:
    """Return the simulations and stories that are named after the module or its folder. `widely`
    compares all folders of both paths."""
    depth = slice(1, None) if widely else slice(-2, None)
    subject = words(*file.with_suffix("").parts[depth])
    return {
        test
        for test in all_tests()
        if test.parts[1] not in MIRRORS
        and subject & words(test.stem, *(test.parts[2:-1] if widely else ()))
    }


def users_of_harness(file: Path) -> set[Path]:
    """Return the tests that import a harness, directly or through others."""
    users = [file]
    for user in users:
        users += importers(user).difference(users)
    found = {user for user in users if user.name.startswith("test_")}
    for user in users:
        if user.name == "conftest.py" and user.parent != TESTS:
            found |= below(user.parent, all_tests())
    return found


@functools.cache
def tests_of(file: Path, widely: bool) -> set[Path]:
    match file.parts:
        case ["edgek", "docs", *_] | ["README.md" | "CHANGELOG.md"]:
            return set((TESTS / "unit").glob("test_manual*.py"))
        case ["scripts" | ".ci", *_] | ["tests", "conftest.py"]:
            return set((TESTS / "unit").glob("test_test_*.py"))
        case ["edgek", package, *_]:
            compared = below(TESTS / "reference", all_tests()) if package in COMPARED else set()
            return mirrored_tests(file) | few_importers(file) | named_tests(file, widely) | compared
        case ["tests", *_] if file.suffix == ".py":
            return users_of_harness(file)
    return set()


def nearest(files: Iterable[Path], widely: bool = False) -> set[Path]:
    """Return the existing tests that are nearest to any of the files."""
    return {test for file in files for test in tests_of(file, widely)}.intersection(all_tests())


if __name__ == "__main__":
    for test in sorted(nearest(touched())):
        if test.parts[1] in sys.argv[1:]:
            print(test)
