"""Finds kubectl, Helm and other programs, which scripts/test installs into .clients if it can."""

import os
import shutil

import pytest

from tests.support.paths import ROOT

CACHED = ROOT / ".clients" / "bin"
_PATH = os.pathsep.join((str(CACHED), os.environ.get("PATH", os.defpath)))
KUBECTL, HELM = shutil.which("kubectl", path=_PATH), shutil.which("helm", path=_PATH)
PROMETHEUS = shutil.which("prometheus", path=_PATH)
NEWEST_RESTIC = shutil.which("restic", path=CACHED)
RCLONE = shutil.which("rclone", path=_PATH)
K9S = shutil.which("k9s", path=_PATH)
needs_busybox = pytest.mark.skipif(not shutil.which("busybox"), reason="needs busybox")


def needs(program):
    reason = f"needs {program} (scripts/test installs it where micromamba is on PATH)"
    return pytest.mark.skipif(shutil.which(program, path=_PATH) is None, reason=reason)


@pytest.fixture
def on_path(monkeypatch):
    """Lets the product find the same programs."""
    monkeypatch.setenv("PATH", _PATH)


# The system's kubectl is often of another version.
KUBECTLS = [
    pytest.param(path, marks=needs("kubectl"))
    for path in dict.fromkeys((KUBECTL, shutil.which("kubectl") or KUBECTL))
]
