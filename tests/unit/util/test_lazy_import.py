"""A deferred package, used by several threads at once."""

import sys
from concurrent.futures import ThreadPoolExecutor

from edgek.util import lazy_import


def test_a_thread_waits_while_another_runs_the_init(tmp_path, monkeypatch):
    (tmp_path / "slowly").mkdir()
    (tmp_path / "slowly" / "__init__.py").write_text("import time\ntime.sleep(0.2)\nClient = 7\n")
    monkeypatch.syspath_prepend(tmp_path)
    lazy_import.defer("slowly")
    try:
        with ThreadPoolExecutor(4) as pool:
            assert list(pool.map(lambda _: sys.modules["slowly"].Client, range(4))) == [7] * 4
        assert not hasattr(sys.modules["slowly"], "Other")
    finally:
        del sys.modules["slowly"]


def test_the_version_comes_from_its_own_module_without_the_init(tmp_path, monkeypatch):
    (tmp_path / "heavy").mkdir()
    (tmp_path / "heavy" / "__init__.py").write_text("raise AssertionError\n")
    (tmp_path / "heavy" / "version.py").write_text("__version__ = '3.4'\n")
    monkeypatch.syspath_prepend(tmp_path)
    lazy_import.defer("heavy")
    try:
        assert sys.modules["heavy"].__version__ == "3.4"
    finally:
        del sys.modules["heavy"], sys.modules["heavy.version"]
