"""The tests share code only through harnesses, and never through each other."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.support.paths import ROOT

# Text is searched instead of syntax trees, since code for a child process stands in strings.
TEST_MODULE = re.compile(
    r"\btests(?:\.\w+)*\.test_\w+"
    r"|\bfrom (?:tests[\w.]*|\.[\w.]*) import (?:\([^)]*|[\w, ]*)\btest_\w+"
    r"|\bfrom \.[\w.]*\btest_\w+"
)


@pytest.mark.parametrize(
    "code",
    [
        "from tests.unit.{} import Bench",
        "from tests.unit import {} as other",
        "from tests.unit import (\n    harness,\n    {},\n)",
        "import tests.unit.{}",
        "from .{} import Bench",
        "from . import {}",
    ],
)
def test_each_form_of_importing_a_test_file_is_found(code):
    assert TEST_MODULE.search(code.format("test_other"))
    assert not TEST_MODULE.search(code.format("harness"))


def test_nothing_imports_from_a_test_file():
    scripts = [path for path in (ROOT / "scripts").rglob("*") if path.suffix in ("", ".py", ".sh")]
    found = [
        f"{path.relative_to(ROOT)}: {mention}"
        for path in [*(ROOT / "tests").rglob("*.py"), *filter(Path.is_file, scripts)]
        for mention in TEST_MODULE.findall(path.read_text())
    ]
    assert found == [], "move what is shared into a harness beside the tests, or to tests/support"
