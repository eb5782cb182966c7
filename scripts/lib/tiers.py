"""Divides the test files among the tiers, by the durations in tests/durations.tsv.

Usage: python -m scripts.lib.tiers first|stories cores|hosts   prints a stage's files
       python -m scripts.lib.tiers quick                       prints those of the quick run
       python -m scripts.lib.tiers record FOLDER…              rewrites the durations from runs

The first tier has the cheapest files of each stage, and the second has all others. A duration
therefore never takes a test out of CI: only the mark `long` does. The limits are shares of the
recorded time, so it does not matter how fast the machine was that recorded it.
"""

import re
import sys
from pathlib import Path

from scripts.lib import changed, report

DURATIONS = Path("tests/durations.tsv")
HEADER = "# The seconds of each file's tests in CI. `scripts/test --record-durations` writes it.\n"
COMPUTING = ("unit", "reference", "shell", "simulation")
WHOLE_AGENTS = ("e2e", "installed")  # These always take long, and need the second tier's images.
FIRST_SHARE = {"cores": 0.8, "hosts": 0.15}
QUICK_SHARE = 0.07
# A file has work for the long tier if it has long tests, or more seeds or examples to try.
LONG = re.compile(r"mark\.long|^from (tests\.simulation\.(seeds|running)|hypothesis)\b", re.M)


def test_files() -> list[Path]:
    """Return the files of all tiers. Those of tests/machine belong to none."""
    return [file for file in changed.all_tests() if file.parts[1] != "machine"]


def stage_of(file: Path) -> str:
    return "cores" if file.parts[1] in COMPUTING else "hosts"


def has_long_work(file: Path) -> bool:
    return bool(LONG.search(file.read_text()))


def read_durations() -> dict[Path, float]:
    rows = [line.split("\t") for line in DURATIONS.read_text().splitlines() if line[0] != "#"]
    return {Path(name): float(seconds) for name, seconds in rows}


def cheapest(files: list[Path], share: float) -> list[Path]:
    """Return the cheapest files that have this share of the time together, the longest first. A
    file without a duration is new, and counts as cheap."""
    durations = read_durations()
    left = share * sum(durations.get(file, 0) for file in files)
    chosen = []
    for file in sorted(files, key=lambda file: durations.get(file, 0)):
        left -= durations.get(file, 0)
        if left < -1e-6:
            break
        chosen.append(file)
    return chosen[::-1]


def files_of(tier: str, stage: str) -> list[Path]:
    """Return the files of a tier's stage. The longest come first, so that no worker ends late."""
    files = [file for file in test_files() if stage_of(file) == stage]
    candidates = [file for file in files if file.parts[1] not in WHOLE_AGENTS]
    first = cheapest(candidates, FIRST_SHARE[stage])
    return first if tier == "first" else [f for f in cheapest(files, 1) if f not in first]


def quick_files() -> list[Path]:
    """Return the cheapest files that only compute, and the change's nearest whatever they cost."""
    files = [file for file in test_files() if stage_of(file) == "cores"]
    chosen = changed.nearest(changed.touched()).union(cheapest(files, QUICK_SHARE))
    return [file for file in cheapest(files, 1) if file in chosen]


def record(folders: list[Path]) -> None:
    stages = [report.read_stages(folder) for folder in folders]
    tests = [test for run in stages for name in run if name != report.SECOND for test in run[name]]
    seconds = report.seconds_by_file(tests)
    rows = [f"{file}\t{seconds[file]:.1f}\n" for file in sorted(seconds)]
    DURATIONS.write_text(HEADER + "".join(rows))


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["record", *folders]:
            record([Path(folder) for folder in folders])
        case ["quick"]:
            print(*quick_files(), sep="\n")
        case ["first" | "stories" as tier, "cores" | "hosts" as stage]:
            print(*files_of(tier, stage), sep="\n")
        case _:
            sys.exit(__doc__)
