"""The committed record of the long tier, and the order in which it makes the files run."""

import math
from dataclasses import astuple, dataclass
from pathlib import Path

from scripts.lib import changed, tiers

RECORD = Path("tests/long-runs.tsv")
HEADER = """\
# `scripts/test --long` writes this: each file's seconds, the commit at which it last passed, and
# the first seed of a run that has failed since. A dash stands for none.
"""
NONE = "-"
COMMIT_LENGTH = 8


@dataclass
class Row:
    seconds: str = NONE
    passed_at: str = NONE
    failing_seed: str = NONE


def read() -> dict[Path, Row]:
    """Return a row for each file of the long tier, and for no other."""
    lines = RECORD.read_text().splitlines() if RECORD.exists() else []
    fields = [line.split("\t") for line in lines if line and not line.startswith("#")]
    known = {Path(name): Row(*rest) for name, *rest in fields}
    return {f: known.get(f, Row()) for f in tiers.test_files() if tiers.has_long_work(f)}


def write(rows: dict[Path, Row]) -> None:
    lines = ["\t".join((str(file), *astuple(row))) + "\n" for file, row in rows.items()]
    partial = RECORD.with_suffix(".partial")
    partial.write_text(HEADER + "".join(lines))
    partial.replace(RECORD)


def history() -> list[str]:
    """Return this branch's commits, the newest first. An unpacked archive has none."""
    commits = changed.git("rev-list", "HEAD") if Path(".git").exists() else []
    return [commit[:COMMIT_LENGTH] for commit in commits]


def clean_commit() -> str | None:
    """Return the commit that is checked out, if only the record differs from it."""
    if not (commits := history()) or set(changed.differing_from("HEAD")) - {RECORD}:
        return None
    return commits[0]


def due(rows: dict[Path, Row]) -> list[Path]:
    """Return the files that have not passed on this very code, the most urgent first.

    First come those that have failed, then those near the present change, and then those near any
    change since their last pass. Each group begins with the files that passed longest ago. A file
    that has never passed on this branch is the oldest of all."""
    ages = {commit: age for age, commit in enumerate(history())}
    changes = {
        commit: set(changed.differing_from(commit)) - {RECORD}
        for commit in ages.keys() & {row.passed_at for row in rows.values()}
    }
    near_since = {commit: changed.nearest(files, widely=True) for commit, files in changes.items()}
    near_now = changed.nearest(changed.touched(), widely=True)

    def rank(file: Path) -> tuple:
        row = rows[file]
        is_near_since = row.passed_at not in ages or file in near_since[row.passed_at]
        age = ages.get(row.passed_at, math.inf)
        return (row.failing_seed == NONE, file not in near_now, not is_near_since, -age)

    def is_current(row: Row) -> bool:
        return row.failing_seed == NONE and changes.get(row.passed_at) == set()

    return sorted((file for file, row in rows.items() if not is_current(row)), key=rank)
