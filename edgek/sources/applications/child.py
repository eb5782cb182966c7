"""The child process that runs an application file. `process.py` starts it."""

from __future__ import annotations

import inspect
import json
import os
import re
import resource
import signal
import sys
import sysconfig
import threading
import traceback
from base64 import b64decode
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from types import ModuleType
from typing import Any, NoReturn

import attrs

import edgek
from edgek.errors import FieldError, Invalid
from edgek.sources.applications.parameters.source import shown

MODULE = "edgek_application"  # the file's __name__
OBJECTS_MAX = 20_000  # as edgek.api.manifest.OBJECTS_MAX
FRAMES_MAX = 10  # shown of one exception
_RESERVE_BYTES = 8 << 20  # freed to report that the memory is used up
_LIBRARIES = (
    *(sysconfig.get_path(name) + os.sep for name in ("stdlib", "purelib", "platlib")),
    *(os.path.dirname(str(package.__file__)) + os.sep for package in (edgek, attrs)),
    "<",
)
_NO_SUCH_NAME = re.compile(
    r"cannot import name '(\w+)' from 'edgek.manifests'"
    r"|module 'edgek.manifests' has no attribute '(\w+)'"
)
Line = tuple[str, int]  # a file and a line in it


def main() -> NoReturn:
    question = json.loads(sys.stdin.buffer.readline())
    parent, out = os.dup(0), os.dup(1)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)  # What the application prints goes to standard error, not into the answer.
    sys.stdout = sys.stderr
    sys.argv = [question["file"]]
    threading.Thread(target=_end_with, args=(parent,), daemon=True).start()
    _limit(resource.RLIMIT_DATA, question["memory_bytes"])
    _limit(resource.RLIMIT_CPU, 2 * question["seconds"])  # in case the parent is gone
    _limit(resource.RLIMIT_CORE, 0)
    answer = _Run(question).answer()
    with suppress(OSError, ValueError):
        sys.stderr.flush()
    with open(out, "wb") as pipe:
        pipe.write(answer.encode() + b"\n")
    os._exit(0)


def _end_with(parent: int) -> None:
    """End this process and its children when the parent ends, even if that is killed."""
    os.read(parent, 1)
    os.killpg(0, signal.SIGKILL)


def _limit(which: int, value: int) -> None:
    with suppress(ValueError):  # The caller's own limit is lower.
        soft, _ = resource.getrlimit(which)
        value = value if soft == resource.RLIM_INFINITY else min(soft, value)
        resource.setrlimit(which, (value, value))


class _Run:
    def __init__(self, question: dict[str, Any]) -> None:
        self._question = question
        self._file: str = question["file"]
        self._errors: list[FieldError] = []
        self._objects: list[Any] = []
        self._name = ""

    def answer(self) -> str:
        result, reserve = None, bytes(_RESERVE_BYTES)
        try:
            try:
                result = self._result()
            except MemoryError:
                raise
            except BaseException as error:
                self._errors += self._explained(error)
                result = self._objects
            return self._encoded(result)
        except MemoryError as error:
            del reserve
            self._objects.clear()
            message = f"stopped at the memory limit of {self._question['memory_bytes'] >> 20} MiB"
            self._errors = [self._raised(error, message)]
            return self._encoded([])

    def _encoded(self, result: Any) -> str:
        errors = [attrs.asdict(error) for error in dict.fromkeys(self._errors)]
        checked = None if errors else self._checked()
        return json.dumps(
            {"errors": errors, "result": result, "name": self._name, "checked": checked}
        )

    def _checked(self) -> list[dict[str, Any]] | None:
        """The valid documents. If one is wrong, the parent finds the errors with their places."""
        if self._question["namespace"] is None:
            return None
        from edgek.api import manifest
        from edgek.api.files.documents import Written
        from edgek.api.machinery.places import TextPosition

        found = [Written(doc, TextPosition((1, 1))) for doc, _ in self._objects]
        try:
            loaded = manifest.load_written(found, "", namespace=self._question["namespace"])
        except Invalid:
            return None
        return [it.doc for it in loaded]

    def _result(self) -> Any:
        module = self._load()
        cls, request = getattr(module, "Params", None), self._question["request"]
        if request == "render":
            return self._render(module, cls)
        if cls is None and request == "describe":
            return f"{os.path.basename(self._file)} has no parameters.\n"
        if cls is None:
            return {"type": "object", "additionalProperties": False}
        from edgek.sources.applications import params

        return params.describe(cls) if request == "describe" else params.json_schema(cls)

    def _load(self) -> ModuleType:
        sys.dont_write_bytecode = True
        # Last, so that a queue.py or secrets.py beside the file does not replace Python's own.
        # An installed package's module of the same name wins too.
        if self._question["imports_beside"]:
            sys.path.append(os.path.dirname(os.path.realpath(self._file)))
        module = sys.modules[MODULE] = ModuleType(MODULE)
        module.__file__ = self._file
        with open(self._file, "rb") as source:
            code = compile(source.read(), self._file, "exec", dont_inherit=True)
        exec(code, module.__dict__)
        return module

    def _render(self, module: ModuleType, cls: Any) -> list[Any]:
        function = getattr(module, "manifests", None)
        if not callable(function):
            hint = "define manifests(params), which returns or yields the objects"
            raise _invalid((self._file, 1), "there is no function `manifests`", hint)
        code = getattr(inspect.unwrap(function), "__code__", None)
        line = (code.co_filename, code.co_firstlineno) if code else (self._file, 1)
        values = [(name, b64decode(data)) for name, data in self._question["values"]]
        given = None
        if cls is not None:
            from edgek.sources.applications import params

            given = params.build(cls, values, self._question["sets"])
            names = (getattr(given, field, "") for field in ("namespace", "name"))
            self._name = "/".join(name if isinstance(name, str) else "" for name in names).strip(
                "/"
            )
        elif values or self._question["sets"]:
            message = "values were given, but there is no class `Params`"
            raise _invalid((self._file, 1), message, "define it, or give no values")
        takes_params = cls is not None or inspect.signature(function).parameters
        try:
            inspect.signature(function).bind(*[given] if takes_params else [])
        except TypeError:
            raise _invalid(line, "`manifests` must take one argument, the parameters") from None
        if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
            raise _invalid(line, "`manifests` must not be async")
        made = function(given) if takes_params else function()
        for item, where in _flattened(made, line):
            if len(self._objects) + len(self._errors) >= OBJECTS_MAX:
                self._objects.clear()
                raise _invalid(where, f"more than {OBJECTS_MAX} objects", "is a loop endless?")
            self._add(item, where)
        return self._objects

    def _add(self, item: Any, where: Line) -> None:
        """Convert an object at once, because the file may go on to change what it holds."""
        from edgek.api.meta import Object
        from edgek.manifests._documents import locate, to_document

        if not isinstance(item, Object):
            got = "None" if item is None else type(item).__name__
            got = f"the class {item.__name__}" if isinstance(item, type) else got
            hint = "is a `return` missing?" if item is None else ""
            message = f"expected an object such as a Deployment, got {got}"
            self._errors.append(_at(where, message, hint))
            return
        mistakes: list[FieldError] = []
        doc = to_document(item, mistakes)
        self._errors += [
            e if e.line else attrs.evolve(e, file=where[0], line=where[1]) for e in mistakes
        ]
        try:
            json.dumps(doc, ensure_ascii=False).encode()
        except UnicodeEncodeError:
            at = locate(item, "")
            message = "a string is not valid Unicode: it has a lone surrogate"
            self._errors.append(_at(at if at[1] else where, message))
            return
        located = ((path, locate(item, path)) for path in _parts(doc, ""))
        self._objects.append((doc, {path: at if at[1] else where for path, at in located}))

    def _explained(self, error: BaseException) -> list[FieldError]:
        if isinstance(error, Invalid) and error.errors:
            file, line = self._frames(error)[-1][:2]
            return [
                e if e.file or e.line or not _own(error) else attrs.evolve(e, file=file, line=line)
                for e in error.errors
            ]
        if isinstance(error, SyntaxError) and error.filename and not _is_library(error.filename):
            at = _at((error.filename, error.lineno or 1), f"{type(error).__name__}: {error.msg}")
            return [attrs.evolve(at, column=max(error.offset or 1, 1))]
        return [self._raised(error, _described(error))]

    def _frames(self, error: BaseException) -> list[tuple[str, int, str]]:
        return _own(error) or [(self._file, 1, "")]

    def _raised(self, error: BaseException, message: str) -> FieldError:
        """The error at the innermost of the user's own lines, followed by its callers."""
        *callers, (file, line, _) = self._frames(error)[-FRAMES_MAX:]
        for caller, number, function in dict.fromkeys(reversed(callers)):
            message += f"\n    called from {shown(caller)}:{number}, in {function}"
        return _at((file, line), message)


def _described(error: BaseException) -> str:
    """The exception's text, with the nearest name if a name of `edgek.manifests` is misspelt."""
    text, api = str(error), sys.modules.get("edgek.manifests")
    found = _NO_SUCH_NAME.match(text)
    if found and api is not None:
        from edgek.api.machinery.fields import did_you_mean

        name = found[1] or found[2]
        hint = did_you_mean(name, api.__all__)
        return f"edgek.manifests has no {name}" + (f" ({hint})" if hint else "")
    return f"{type(error).__name__}: {text}".removesuffix(": ")


def _is_library(file: str) -> bool:
    return file != sys.argv[0] and file.startswith(_LIBRARIES)


def _own(error: BaseException) -> list[tuple[str, int, str]]:
    frames = ((frame.f_code, line) for frame, line in traceback.walk_tb(error.__traceback__))
    return [(c.co_filename, n, c.co_name) for c, n in frames if not _is_library(c.co_filename)]


def _at(where: Line, message: str, hint: str = "") -> FieldError:
    return FieldError("", message, hint, file=where[0], line=where[1], column=1)


def _invalid(where: Line, message: str, hint: str = "") -> Invalid:
    return Invalid(message, (_at(where, message, hint),))


def _flattened(made: Any, where: Line) -> Iterator[tuple[Any, Line]]:
    """Yield what is in nested lists and generators, with the line that gave it."""
    if not isinstance(made, Iterable) or isinstance(made, str | bytes | Mapping):
        yield made, where
        return
    for item in made:
        frame = getattr(made, "gi_frame", None)
        is_own = frame is not None and not _is_library(frame.f_code.co_filename)
        line = (frame.f_code.co_filename, frame.f_lineno) if frame and is_own else where
        yield from _flattened(item, line)


def _parts(value: Any, path: str) -> Iterator[str]:
    """Yield the path of each mapping in a document."""
    if isinstance(value, dict):
        yield path
        for key, inner in value.items():
            yield from _parts(inner, f"{path}.{key}" if path else key)
    elif isinstance(value, list):
        for index, inner in enumerate(value):
            yield from _parts(inner, f"{path}[{index}]")
