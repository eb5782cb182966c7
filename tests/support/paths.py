"""Where the checkout and its recorded files are, so that no test depends on its own depth."""

from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FIXTURES = ROOT / "fixtures"
