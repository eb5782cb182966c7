"""Reads the records of a run of scripts/test (tests/support/durations.py writes them).

report.py FOLDER           prints where the time went, each second try, and the totals
report.py FOLDER --again   prints the failed tests, if each of them has earned a second try
"""

import json
import sys
from collections import Counter
from pathlib import Path

SECOND = "second-try"
SLOWEST = 12


def main(folder: Path, again: bool) -> int:
    stages = {
        file.stem: [json.loads(line) for line in file.read_text().splitlines()]
        for file in sorted(folder.glob("*.jsonl"))
    }
    second = {test["test"]: test for test in stages.pop(SECOND, ())}
    tests = [test for stage in stages.values() for test in stage]
    failed = [test for test in tests if test["failed"]]
    if again:
        if not failed or not all(test["starved"] for test in failed):
            return 1
        print(*(test["test"] for test in failed), sep="\n")
        return 0

    files = Counter()
    for test in tests:
        files[test["test"].partition("::")[0]] += test["seconds"]
    print(f"=== the slowest files (each test's duration is in {folder})")
    for file, seconds in files.most_common(SLOWEST):
        print(f"{seconds:5.0f} s {file}")
    print(f"=== second tries: {len(second) or 'none'}")
    for test in failed:
        tried = second.get(test["test"])
        result = "FAILED" if not tried else "FAILED TWICE" if tried["failed"] else "PASSED ALONE"
        print(result, test["test"], *test["starved"] or ["no host was starved"], sep="\n    ")
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), "--again" in sys.argv))
