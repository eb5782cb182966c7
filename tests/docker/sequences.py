"""Reads the table of Compose command sequences, and the results that Docker gave for them."""

from __future__ import annotations

import json
from dataclasses import dataclass, field

import yaml

from tests.docker.table import FIXTURES

FOLDER = FIXTURES / "commands"
RECORDING = FOLDER / "recording.yaml"


@dataclass(frozen=True)
class Result:
    line: str
    exit: int = 0
    stdout: str = ""
    stderr: str = field(default="", compare=False, repr=False)


@dataclass(frozen=True)
class Difference:
    result: Result  # under edgek
    manual: str


@dataclass(frozen=True)
class Sequence:
    name: str
    files: dict[str, str]
    lines: list[str]
    edgek_only: list[str]
    granted: bool
    differences: list[Difference]

    def expected_of_edgek(self, of_docker: list[Result]) -> list[Result]:
        differing = {each.result.line: each.result for each in self.differences}
        compared = [differing.get(result.line, result) for result in of_docker]
        return compared + [Result(line) for line in self.edgek_only]


def _read_table() -> dict[str, Sequence]:
    table = yaml.load((FOLDER / "table.yaml").read_text(), yaml.CSafeLoader)
    sequences = {}
    for name, row in table["sequences"].items():
        project_files = table["projects"][row["project"]] if "project" in row else {}
        sequences[name] = Sequence(
            name=name,
            files=project_files | row.get("files", {}),
            lines=row["lines"].splitlines(),
            edgek_only=row.get("edgek_only", "").splitlines(),
            granted=row.get("granted", True),
            differences=[
                Difference(Result(entry["line"], **entry["edgek"]), entry["manual"])
                for entry in row.get("differs", ())
            ],
        )
    return sequences


SEQUENCES = _read_table()


def read_recording() -> dict[str, list[Result]]:
    recording = yaml.load(RECORDING.read_text(), yaml.CSafeLoader)
    return {name: [Result(**entry) for entry in entries] for name, entries in recording.items()}


def write_recording(results: dict[str, list[Result]], versions: str) -> None:
    """Write the results in the table's order, one on each line."""
    lines = [f"# Recorded by `scripts/reference --compose` with {versions}."]
    for name in SEQUENCES:
        lines.append(f"{name}:")
        for result in results[name]:
            compared = {"line": result.line, "exit": result.exit, "stdout": result.stdout}
            lines.append(f"- {json.dumps(compared)}")
    RECORDING.write_text("\n".join(lines) + "\n")
