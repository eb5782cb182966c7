"""Reads the records of a run of scripts/test (tests/support/durations.py writes them).

report.py FOLDER           prints where the time went, what was skipped, and each second try
report.py FOLDER --times   prints the time of every file, and of its slow test functions
report.py FOLDER --again   prints the failed tests, if each of them has earned a second try
"""

import json
import sys
from collections import Counter, defaultdict
from pathlib import Path

SECOND = "second-try"
SLOWEST = 20
SLOW_S = 3


def read_tests(record: Path) -> list[dict]:
    lines = record.read_text().splitlines() if record.exists() else []
    return [json.loads(line) for line in lines]


def read_stages(folder: Path) -> dict[str, list[dict]]:
    """Return the tests of each stage. All second tries count as one stage."""
    stages = defaultdict(list)
    for file in sorted(folder.glob("*.jsonl")):
        stages[SECOND if file.name.startswith(SECOND) else file.stem] += read_tests(file)
    return stages


def failures(tests: list[dict]) -> list[dict]:
    return [test for test in tests if test["failed"]]


def earns_second_try(tests: list[dict]) -> bool:
    """Whether some tests failed, and a host was starved in each of them."""
    failed = failures(tests)
    return bool(failed) and all(test["starved"] for test in failed)


def file_of(test: dict) -> str:
    return test["test"].partition("::")[0]


def seconds_by_file(tests: list[dict]) -> Counter:
    files = Counter()
    for test in tests:
        files[file_of(test)] += test["seconds"]
    return files


def print_times(stage: str, tests: list[dict]) -> None:
    functions = defaultdict(Counter)
    for test in tests:
        functions[file_of(test)][test["test"].partition("[")[0]] += test["seconds"]
    files = seconds_by_file(tests)
    print(f"=== {stage}: {len(tests)} tests, {files.total():.0f} s in all workers together")
    for file, total in files.most_common():
        print(f"{total:7.1f} s {file}")
        for function, seconds in functions[file].most_common():
            if seconds >= SLOW_S:
                print(f"{seconds:13.1f} s {function}")


def print_skipped(tests: list[dict]) -> None:
    reasons = defaultdict(Counter)
    for test in tests:
        if test["skipped"]:
            reasons[test["skipped"]][file_of(test)] += 1
    print(f"=== skipped: {sum(files.total() for files in reasons.values()) or 'none'}")
    for reason, files in sorted(reasons.items()):
        print(reason, *(f"{file} ({count})" for file, count in sorted(files.items())), sep="\n    ")


def main(folder: Path, option: str = "") -> int:
    stages = read_stages(folder)
    second = {test["test"]: test for test in stages.pop(SECOND, ())}
    tests = [test for stage in stages.values() for test in stage]
    failed = failures(tests)
    if option == "--again":
        if not earns_second_try(tests):
            return 1
        print(*(test["test"] for test in failed), sep="\n")
        return 0
    if option == "--times":
        for name, stage in stages.items():
            print_times(name, stage)
        return 0

    print_skipped(tests)
    print(f"=== the slowest files (all are in {folder}/times.txt)")
    for file, seconds in seconds_by_file(tests).most_common(SLOWEST):
        print(f"{seconds:5.0f} s {file}")
    print("=== the set-up and the stages, of which some overlap")
    print((folder / "steps.txt").read_text(), end="")
    print(f"=== second tries: {len(second) or 'none'}")
    for test in failed:
        tried = second.get(test["test"])
        result = "FAILED" if not tried else "FAILED TWICE" if tried["failed"] else "PASSED ALONE"
        print(result, test["test"], *test["starved"] or ["no host was starved"], sep="\n    ")
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), *sys.argv[2:]))
