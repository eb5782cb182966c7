"""The tests share code only through harnesses, and never through each other."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.support.paths import ROOT

# Text is searched instead of syntax trees, since code for a child process stands in strings.
HARNESS_IMPORT = re.compile(r"^ *from (tests[\w.]*) import (\([^)]*|.*)", re.MULTILINE)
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


def test_the_scripts_import_only_what_the_harnesses_have():
    """Few benchmarks run in CI, so nothing else would notice a helper that was renamed."""
    wanted = {
        (module, name)
        for path in (ROOT / "scripts").rglob("*")
        if path.is_file() and path.suffix in ("", ".py")
        for module, names in HARNESS_IMPORT.findall(path.read_text())
        for name in re.findall(r"(\w+)(?: as \w+)?", re.sub("#.*", "", names))
    }
    assert wanted
    for module, name in sorted(wanted):
        assert hasattr(__import__(module, fromlist=[name]), name), f"{module} has no {name}"
