"""Runs the long tier's files, the most urgent first, for as long as it may.

Usage: python -m scripts.lib.long_run FOLDER [--minutes N] [--workers N] [FILE OR FOLDER…]

Each file runs whole, in a pytest of its own, whose log and results go to FOLDER. The record is
written after each file, so an interrupted run loses only those that were under way.
"""

import argparse
import math
import os
import re
import signal
import subprocess
import sys
import time
from dataclasses import dataclass
from itertools import filterfalse
from pathlib import Path

from scripts.lib import long_record, report, tiers
from scripts.lib.long_record import NONE, Row

# Any other of the tests' variables may make a test smaller, whose pass must not be recorded.
HARMLESS = re.compile(
    r"EDGEK_(FIRST_SEED|LONG|SKIP_MISSING|KUBERNETES_BIN|TEST_LOGS|SCREENSHOTS|\w+_(CACHE|MIRROR))"
)
ALONE = re.compile(r"mark\.(alone|emulated)")
POLL_S = 0.2
WITHOUT_LONG = "To run only some tests, seeds or examples, or a smaller test, leave out --long."


@dataclass
class Attempt:
    file: Path
    seed: str
    is_second: bool = False
    slots: int = 0
    began: float = 0
    process: subprocess.Popen | None = None


class Run:
    """Tests on real hosts mostly wait, so each takes one slot, and a core has two. A file that only
    computes takes two slots, and one that must be alone takes all."""

    def __init__(self, folder: Path, slots: int, minutes: float, chosen: list[Path]) -> None:
        self.folder, self.slots = folder, slots
        self.deadline = time.monotonic() + 60 * minutes
        self.rows = long_record.read()
        self.commit = long_record.clean_commit()
        newest, *_ = long_record.history() or ["0"]
        self.given_seed = os.environ.get("EDGEK_FIRST_SEED")
        self.seed = self.given_seed or str(int(newest[:6], 16))
        files = [file for path in chosen for file in self.files_in(path)]
        files = dict.fromkeys(files or long_record.due(self.rows))
        self.waiting = [Attempt(file, self.seed_of(self.rows[file])) for file in files]
        self.running: list[Attempt] = []
        self.results: dict[Path, str] = {}

    def files_in(self, path: Path) -> list[Path]:
        if files := [file for file in self.rows if file.resolve().is_relative_to(path.resolve())]:
            return files
        sys.exit(f"scripts/test: {path} is no file or folder of the long tier. {WITHOUT_LONG}")

    def seed_of(self, row: Row) -> str:
        return self.seed if self.given_seed or row.failing_seed == NONE else row.failing_seed

    def expected_s(self, file: Path) -> float:
        """A file that has never run may start for as long as any time is left."""
        seconds = self.rows[file].seconds
        return 0 if seconds == NONE else float(seconds)

    def slots_of(self, attempt: Attempt) -> int:
        if attempt.is_second or ALONE.search(attempt.file.read_text()):
            return self.slots
        return min(self.slots, 2 if tiers.stage_of(attempt.file) == "cores" else 1)

    def output_of(self, attempt: Attempt, suffix: str) -> Path:
        name = ".".join(attempt.file.with_suffix("").parts[1:])
        return self.folder / f"{f'{report.SECOND}.' if attempt.is_second else ''}{name}{suffix}"

    def start_what_fits(self) -> None:
        while self.waiting:
            attempt = self.waiting[0]
            ends = time.monotonic() + self.expected_s(attempt.file)
            if ends > self.deadline and not attempt.is_second:
                self.results[self.waiting.pop(0).file] = "left"
                continue
            attempt.slots = self.slots_of(attempt)
            if attempt.slots + sum(each.slots for each in self.running) > self.slots:
                return
            self.start(self.waiting.pop(0))

    def start(self, attempt: Attempt) -> None:
        env = {**os.environ, "EDGEK_LONG": "yes", "EDGEK_FIRST_SEED": attempt.seed}
        if tiers.stage_of(attempt.file) == "hosts":
            env.pop("PYTHONHASHSEED", None)  # Real hosts must agree although their orders differ.
        options = ["-q", "-rfE", "-o", "timeout=1500", "-o", "faulthandler_timeout=0"]
        record = f"--record={self.output_of(attempt, '.jsonl')}"
        with self.output_of(attempt, ".log").open("w") as log:
            attempt.process = subprocess.Popen(
                [sys.executable, "-m", "pytest", *options, record, attempt.file],
                env=env,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                start_new_session=True,  # The kernel shares the processors among sessions first.
            )
        attempt.began = time.monotonic()
        self.running.append(attempt)

    def finish(self, attempt: Attempt) -> None:
        seconds = math.ceil(time.monotonic() - attempt.began)
        tests = report.read_tests(self.output_of(attempt, ".jsonl"))
        row = self.rows[attempt.file]
        if attempt.process.returncode == 0 and not any(test["skipped"] for test in tests):
            result = "passed"
            row.seconds = str(seconds)
            if row.failing_seed == attempt.seed:
                row.failing_seed = NONE
            if self.commit and self.commit == long_record.clean_commit():
                row.passed_at = self.commit
        elif attempt.process.returncode in (0, 5) and tests and not report.failures(tests):
            result = "skipped"
        elif report.earns_second_try(tests) and not attempt.is_second:
            result = "starved"
            self.waiting.insert(0, Attempt(attempt.file, attempt.seed, is_second=True))
        else:
            result = "FAILED"
            if row.failing_seed == NONE:
                row.failing_seed = attempt.seed
        long_record.write(self.rows)
        self.results[attempt.file] = result
        print(f"{result:7} {seconds:5} s {attempt.file}", flush=True)
        if result == "FAILED":
            print(f"    Its log is {self.output_of(attempt, '.log')}. This repeats it:")
            print(f"    EDGEK_FIRST_SEED={attempt.seed} scripts/test --long {attempt.file}")

    def run(self) -> None:
        try:
            while self.waiting or self.running:
                self.start_what_fits()
                time.sleep(POLL_S)
                for attempt in [each for each in self.running if each.process.poll() is not None]:
                    self.running.remove(attempt)
                    self.finish(attempt)
        finally:
            for attempt in self.running:  # The terminal's signal does not reach their sessions.
                attempt.process.send_signal(signal.SIGINT)
            for attempt in self.running:  # They have hosts to remove.
                attempt.process.wait()

    def summary(self) -> str:
        results = list(self.results.values())
        text = (
            f"=== files: {results.count('passed')} passed, {results.count('FAILED')} failed, "
            f"{results.count('skipped')} had skipped tests, {results.count('left')} are left"
        )
        if set(results) == {"left"}:
            return f"{text}\nEach of them takes longer than that. Give more --minutes."
        if not self.commit or self.commit != long_record.clean_commit():
            return f"{text}\nA pass is recorded only for a commit without further changes."
        return f"{text}\nCommit {long_record.RECORD}, so that any machine can go on from here."


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("files", type=Path, nargs="*")
    parser.add_argument("--minutes", type=float, default=math.inf)
    parser.add_argument("--workers", type=int, default=2 * len(os.sched_getaffinity(0)))
    args, unknown = parser.parse_known_intermixed_args()
    variables = [name for name, value in os.environ.items() if name.startswith("EDGEK_") and value]
    if refused := [*unknown, *filterfalse(HARMLESS.fullmatch, variables)]:
        sys.exit(
            f"scripts/test: --long runs whole files, and takes no {refused[0]}. {WITHOUT_LONG}"
        )
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    run = Run(args.folder, args.workers, args.minutes, args.files)
    print(f"=== {len(run.waiting)} of {len(run.rows)} files are due; the first seed is {run.seed}")
    try:
        run.run()
    except KeyboardInterrupt:
        print("=== interrupted: the record has the files that had ended")
        return 2
    print(run.summary())
    return int("FAILED" in run.results.values())


if __name__ == "__main__":
    sys.exit(main())
