"""Imports a library's submodule without running the library's `__init__`.

The agent uses little of `pyroute2`, `podman` and what they import, and the rest costs 10 MB.
`__init__` still runs when one of its names is used (PEP 562). `importlib.util.LazyLoader` does not
help, because it runs `__init__` as soon as a submodule is imported.
"""

from __future__ import annotations

import sys
import threading
from importlib import import_module
from importlib.util import find_spec, module_from_spec
from typing import Any


def defer(package: str) -> None:
    """From now on that package is imported without running its `__init__`. No change if
    it is imported already, or not installed."""
    spec = None if package in sys.modules else find_spec(package)
    if spec is None or spec.loader is None:
        return
    module, loader = module_from_spec(spec), spec.loader
    lock, begun = threading.RLock(), False

    def missing(name: str) -> Any:
        nonlocal begun
        if find_spec(f"{package}.{name}") is not None:  # `from package import submodule`
            return import_module(f"{package}.{name}")
        if name == "__version__" and find_spec(f"{package}.version") is not None:
            return import_module(f"{package}.version").__version__
        with lock:  # other threads wait here until `__init__` has run to its end
            if not begun:
                begun = True
                loader.exec_module(module)
        if name not in vars(module):
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return vars(module)[name]

    vars(module)["__getattr__"] = missing
    sys.modules[package] = module
