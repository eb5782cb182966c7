"""Prints the tests of the folders that the working tree has touched, a path on each line.

Usage: changed.py TIER…      for example: unit shell integration

A file counts if it is new, or differs from the commit at which this branch left `main`.
"""

import re
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

TESTS = Path("tests")
COMPARED = ("controllers", "server")  # tests/reference compares these with Kubernetes.


def git(*arguments: str, check: bool = True) -> list[str]:
    done = subprocess.run(["git", *arguments], stdout=subprocess.PIPE, text=True, check=check)
    return [word for word in done.stdout.strip().split("\0") if word]


def touched() -> list[Path]:
    base = git("merge-base", "HEAD", "main", check=False) or ["HEAD"]
    differing = git("diff", "-z", "--name-only", "--no-renames", *base, "--")
    return [Path(name) for name in differing + git("ls-files", "-z", "-o", "--exclude-standard")]


def importers(file: Path, candidates: Iterable[Path]) -> list[Path]:
    """Return the candidates that import the module in `file`."""
    package, name = re.escape(".".join(file.parent.parts)), re.escape(file.stem)
    imported = re.compile(rf"{package}(\.| import (\([^)]*|.*)\b){name}\b")
    return [each for each in candidates if imported.search(each.read_text())]


def tests_of_source(file: Path, package: Path) -> list[Path]:
    """Choose among the tests of a package, which are in the folder `package`.

    They are those of the file's subpackage, or else the loose ones, and all that import the file.
    """
    subpackage = package / file.parts[2]
    nearest = [subpackage] if subpackage.is_dir() else list(package.glob("test_*.py"))
    return nearest + importers(file, package.rglob("test_*.py"))


def users_of_harness(file: Path, tiers: list[str]) -> list[Path]:
    """Return the tests that import a harness, directly or through others."""
    modules = [each for top in (*tiers, "support") for each in (TESTS / top).rglob("*.py")]
    users = [file]
    for user in users:
        if not user.match("test_*.py"):
            users += [each for each in importers(user, modules) if each not in users]
    folders = [user.parent for user in users if user.name == "conftest.py"]
    return folders + [user for user in users if user.match("test_*.py")]


def tests_of(file: Path, tiers: list[str]) -> list[Path]:
    match file.parts:
        case ["edgek", "docs", *_] | ["README.md" | "CHANGELOG.md"]:
            return [TESTS / "unit" / "test_manual.py"]
        case ["scripts" | ".ci", *_]:
            return [TESTS / "unit" / "test_test_scripts.py"]
        case ["edgek", _]:  # The tests of a top-level module lie at the top of their tier.
            return [test for tier in tiers for test in (TESTS / tier).glob("test_*.py")]
        case ["edgek", package, *_]:
            more = [TESTS / "reference"] if package in COMPARED else []
            mirrors = [TESTS / tier / package for tier in tiers]
            return [test for mirror in mirrors for test in tests_of_source(file, mirror)] + more
        case ["tests", "support", *_] if file.suffix == ".py":
            return users_of_harness(file, tiers)
        case ["tests", top, *_] if top in (*tiers, "reference"):
            if file.match("test_*.py"):
                return [file]
            return users_of_harness(file, [top]) or [file.parent]
    return []


found = {test for file in touched() for test in tests_of(file, sys.argv[1:]) if test.exists()}
for test in sorted(found):
    if found.isdisjoint(test.parents):
        print(test)
