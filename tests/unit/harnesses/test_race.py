"""The table that scripts/bench/race prints of saved runs."""

import json
import subprocess
import sys

from tests.support.paths import ROOT


def column(title, role, **figures):
    saved = {key: {"mark": mark, "values": values} for key, (mark, *values) in figures.items()}
    return {title: {"title": title, "role": role, "figures": saved}}


def test_edgek_is_compared_with_the_best_finished_figure_of_any_peer(tmp_path):
    first = (
        column("edgek", "edgek", submit=("", 0.1, 0.1), power=("", 3, 1), lost=("", 0, 90))
        | column("A", "peer", submit=("", 0.2, 0.8), power=(">", 4, 1), lost=("", 7, 80))
        | column("B", "peer", submit=("failed",), power=("", 12, 2), job=("~", 0.7, 0.3))
        | column("Podman", "limit", submit=("", 0.05, 0.05))
    )
    second = column("B", "peer", submit=("", 0.5, 0.4)) | column("edgek", "edgek", job=("failed",))
    files = [tmp_path / "first.json", tmp_path / "second.json"]
    for file, columns in zip(files, (first, second), strict=True):
        file.write_text(json.dumps({"sizes": {"jobs": 60}, "columns": columns}))
    command = [sys.executable, ROOT / "scripts/bench/race", "--table", *files]
    table, legend = subprocess.check_output(command, text=True).split("\n\n")
    assert table.splitlines() == [
        "| Measure | edgek | A | B | Podman | edgek ÷ the best peer |",
        "|---|---|---|---|---|---|",
        "| Submit, until it answers | 0.10 (0.10) | 0.20 (0.80) | 0.50 (0.40) | 0.05 (0.05) "
        "| 0.50 (0.25) |",
        "| Requests lost in it | 0 of 90 | 7 of 80 |  |  |  |",
        "| A one-shot Job (mean of 60) | failed |  | ~0.70 (0.30) |  |  |",
        "| A power cut of one of three hosts | 3.0 (1.0) | >4.0 (1.0) | 12.0 (2.0) |  "
        "| 0.25 (0.50) |",
    ]
    assert "`~`" in legend
    assert "`>`" in legend
