"""A pytest plugin that writes a line of JSON for each test to the file that `--record` names.

A line has the test, whether and how it failed, why it was skipped, its seconds with set-up and
tear-down, and the evidence that one of its hosts was starved (tests/support/starvation.py).
scripts/lib/report.py reads them."""

import json
from collections import defaultdict
from pathlib import Path


class Recorder:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.reports = defaultdict(list)

    def pytest_runtest_logreport(self, report):
        self.reports[report.nodeid].append(report)
        if report.when not in ("setup", "call"):  # It is the tear-down, or a worker's crash.
            self.write(report.nodeid, self.reports.pop(report.nodeid))

    def pytest_collectreport(self, report):
        if report.failed or report.skipped:
            self.write(report.nodeid, [report])

    def write(self, test, reports):
        skips = [each for each in reports if each.skipped and not hasattr(each, "wasxfail")]
        line = {
            "test": test,
            "failed": any(report.failed for report in reports),
            "skipped": skips[0].longrepr[2].removeprefix("Skipped: ") if skips else "",
            "seconds": round(sum(getattr(report, "duration", 0) for report in reports), 3),
            "starved": [each for report in reports for each in getattr(report, "starved", ())],
            "errors": [report.longreprtext for report in reports if report.failed],
        }
        if line["failed"]:  # pytest shows this only when the stage ends, which can be hours later.
            line["output"] = dict(each for report in reports for each in report.sections)
        with self.path.open("a") as file:
            print(json.dumps(line), file=file)
