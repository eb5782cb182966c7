"""Runs simulated lives from tests, and names their cases."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.support.paths import ROOT


def sim(*options: str) -> dict:
    command = [sys.executable, ROOT / "scripts" / "sim", *options, "--json"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    return json.loads(done.stdout)


def long(*values):
    return pytest.param(*values, marks=pytest.mark.long)


def name_of(value):
    return getattr(value, "__name__", None)
