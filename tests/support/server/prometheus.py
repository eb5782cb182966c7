"""Checks a page of metrics against the grammar that Prometheus reads."""

from __future__ import annotations

import re

LABEL = r'[a-z_]+="(?:[^"\\\n]|\\["\\n])*"'
SAMPLE = re.compile(rf"([a-z_]+)(?:\{{{LABEL}(?:,{LABEL})*\}})? -?[0-9.e+-]+")


def check(text: str) -> None:
    """Each family once, announced before its samples, counters and only they ending in _total."""
    announced: list[str] = []
    for line in text.splitlines():
        if line.startswith("# HELP "):
            announced.append(line.split()[2])
        elif line.startswith("# TYPE "):
            _, _, name, kind = line.split()
            assert name == announced[-1]
            assert (kind == "counter") == name.endswith("_total")
        else:
            found = SAMPLE.fullmatch(line)
            assert found is not None, line
            assert found[1] == announced[-1]
    assert len(announced) == len(set(announced))
