"""Reads the commands of the README's and the guides' tours from their pages."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from pathlib import Path

from tests.support.paths import ROOT

README, DOCS = ROOT / "README.md", ROOT / "edgek" / "docs"
# Each tour is a page and a heading.
INSTALL = DOCS / "install.md", "Install"  # in test_bare.py
WHEEL = DOCS / "install.md", "From a wheel"
QUICKSTART = README, "Run it and test it"
THREE_WAYS = README, "Three ways to use it"
SECOND_HOST = README, "Add a host"  # in test_bare.py
BEYOND_KUBERNETES = README, "What it has that Kubernetes lacks"
SEVEN_STEPS = DOCS / "compose.md", "Seven steps with a sample"  # in test_seven_steps.py
PROJECT = DOCS / "tour.md", "A Compose project"
ONE_HOST = DOCS / "tour.md", "Kubernetes manifests"
WORKERS = (
    DOCS / "autoscaling.md",
    "Workers that follow a queue",
)  # in e2e/workloads/test_queue_workers.py
OVERLAYS = DOCS / "manifests.md", "Overlays"
TWO_HOSTS = DOCS / "clusters.md", "Add a host"
CLUSTER = DOCS / "dev/test-hosts.md", "Three hosts on one machine"
TOURS = {QUICKSTART, THREE_WAYS, SECOND_HOST, BEYOND_KUBERNETES, SEVEN_STEPS}
TOURS |= {INSTALL, WHEEL, PROJECT, ONE_HOST, WORKERS, OVERLAYS, TWO_HOSTS, CLUSTER}


@dataclass
class Step:
    prompt: str  # the host's name, where there are several
    line: str
    shown: list[str] = field(default_factory=list)  # the output that the page shows
    number: int = 0  # that of its subheading, such as "### 2. Upgrade it"

    @property
    def command(self) -> str:
        return re.sub(r"\s+# .*", "", self.line)


def tours() -> dict[tuple[Path, str], list[Step]]:
    """The steps of all console blocks on the pages with tours, by page and heading.

    A numbered subheading continues the tour of the heading above it."""
    found: dict[tuple[Path, str], list[Step]] = {}
    heading, number = "", 0
    parts = r"^(#+ [^\n]+)|^```(\w*)\n(.*?)^```"
    for page in {page for page, _ in TOURS}:
        for title, language, block in re.findall(parts, page.read_text(), re.M | re.S):
            if numbered := re.match(r"### (\d)\. ", title):
                number = int(numbered[1])
            elif title:
                heading, number = title.lstrip("# "), 0
            for line in block.splitlines() if language == "console" else ():
                if typed := re.fullmatch(r"(\w*)\$ +(.*)", line):
                    step = Step(*typed.groups(), number=number)
                    found.setdefault((page, heading), []).append(step)
                elif not re.match(r"# \d\. ", line):  # Such a line is a comment.
                    found[page, heading][-1].shown.append(line)
    return found
