"""What the recorded restic repository of format 1 holds."""

from __future__ import annotations

from pathlib import Path

FIXTURE = Path(__file__).parents[4] / "fixtures" / "backup" / "repository"
PASSWORD = "correct horse"
VOLUME, POINT = "5ce1e573", "2c4be562"  # two snapshots of the fixture
