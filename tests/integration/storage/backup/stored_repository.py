"""What the recorded restic repository of format 1 holds."""

from __future__ import annotations

from tests.support.paths import FIXTURES

FIXTURE = FIXTURES / "backup" / "repository"
PASSWORD = "correct horse"
VOLUME, POINT = "5ce1e573", "2c4be562"  # two snapshots of the fixture
