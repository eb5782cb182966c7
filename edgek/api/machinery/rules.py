"""Kubernetes' rules for names and simple values, and `Findings`, which collects broken rules.

Each `*_problem` function returns a message that says what was expected, or None for valid text.

Source: RFC 1123 §2.1, RFC 1035 §2.3.1, RFC 6335 §5.1, k8s.io/apimachinery/pkg/util/validation.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterable, Mapping
from functools import lru_cache

from edgek.api.machinery import fields
from edgek.api.machinery.invisible import invisible_hint
from edgek.api.meta import LabelSelector, StrMap
from edgek.errors import FieldError

LABEL_CHARS_MAX = 63  # one DNS label; also a label's name and value
SUBDOMAIN_CHARS_MAX = 253
PORT_NAME_CHARS_MAX = 15
ERRORS_MAX = 200  # of one object
# The limit for each of an object's labels, annotations and finalizers. Every entry is a replicated
# register with its own timestamp.
MARKS_MAX = 1000
ANNOTATIONS_BYTES_MAX = 256 << 10  # of one object, keys and values, as Kubernetes

IMMUTABLE = "cannot be changed"

Rule = Callable[[str], str | None]  # a `*_problem` function

_MISSING = "required field is missing"
_LABEL = re.compile(r"[a-z0-9](?:[a-z0-9-]*[a-z0-9])?")
_LABEL_1035 = re.compile(r"[a-z](?:[a-z0-9-]*[a-z0-9])?")
_SUBDOMAIN = re.compile(rf"{_LABEL.pattern}(?:\.{_LABEL.pattern})*")
_QUALIFIED = re.compile(r"[A-Za-z0-9](?:[A-Za-z0-9._-]*[A-Za-z0-9])?")
_PORT_NAME = re.compile(r"[a-z0-9]+(?:-[a-z0-9]+)*")
_DATA_KEY = re.compile(r"[A-Za-z0-9._-]+")
_ENV_NAME = re.compile(r"[ -<>-~]+")


class Findings:
    """The broken rules of one object, in the order they were found."""

    # The registered kinds that have a pod template. A kind's module cannot import the registry.
    workload_kinds: tuple[str, ...] = ()

    def __init__(self) -> None:
        self.errors: list[FieldError] = []

    def bad(
        self,
        path: str,
        message: str,
        hint: str = "",
        reason: str = "FieldValueInvalid",
        *,
        code: str = "",
        redacted: str = "",
    ) -> None:
        if len(self.errors) < ERRORS_MAX:
            self.errors.append(
                FieldError(path, message, hint, reason=reason, code=code, redacted=redacted)
            )

    def missing(self, path: str, message: str = _MISSING) -> None:
        self.bad(path, message, reason="FieldValueRequired")

    def forbidden(self, path: str, message: str, hint: str = "", *, code: str = "") -> None:
        self.bad(path, message, hint, reason="FieldValueForbidden", code=code)

    def check(self, path: str, problem: str | None, value: object = "") -> None:
        """Adds `problem` (of a `*_problem` function) if there is one."""
        if problem is not None:
            message = f"{problem}, got {show(value)}"
            self.bad(path, message, invisible_hint(value), redacted=f"{problem}, got text")

    def valid(self, path: str, text: str | None, rule: Rule) -> None:
        """Checks a text, unless it is unset."""
        if text is not None:
            self.check(path, rule(text), text)

    def all_valid(self, path: str, texts: Iterable[str], rule: Rule) -> None:
        for n, text in enumerate(texts):
            self.valid(f"{path}[{n}]", text, rule)

    def required(self, path: str, text: str | None, rule: Rule, message: str = _MISSING) -> None:
        if text:
            self.valid(path, text, rule)
        else:
            self.missing(path, message)

    def unchanged(
        self, path: str, old: object, new: object, hint: str = "", *, shows_old: bool = False
    ) -> None:
        if old != new:
            message = f"{IMMUTABLE} (it is {old})" if shows_old else IMMUTABLE
            self.bad(path, message, hint, code="Immutable")

    def one_of(
        self,
        path: str,
        value: str | None,
        allowed: Iterable[str],
        refused: Mapping[str, str] | None = None,
    ) -> None:
        """Checks an enum. `refused` has the reason for each Kubernetes value that edgek lacks."""
        known = list(allowed)
        if value is None or value in known:
            return
        why = (refused or {}).get(value)
        if why is not None:
            message = f"{value} is a Kubernetes value that edgek does not implement yet: {why}"
            self.bad(path, message, reason="FieldValueNotSupported")
            return
        shown = ", ".join(k or '""' for k in known)
        expected = f"expected one of {shown}" if len(known) > 1 else f"expected {shown}"
        hint = invisible_hint(value) or fields.did_you_mean(value, known)
        self.bad(path, f"{expected}, got {show(value)}", hint, "FieldValueNotSupported")

    def at_least(self, path: str, value: int | None, least: int, most: int = 2**31 - 1) -> None:
        if value is not None and not least <= value <= most:
            top = f" and at most {most}" if most < 2**31 - 1 or value > most else ""
            self.bad(path, f"expected a number of at least {least}{top}, got {value}")

    def size(self, path: str, size_bytes: int, most: int) -> None:
        if size_bytes > most:
            message = f"expected at most {most} bytes in all, got {size_bytes}"
            self.bad(path, message, reason="FieldValueTooLong")

    def port(self, path: str, value: int | None) -> None:
        if value is not None and not 1 <= value <= 65535:
            self.bad(path, f"expected a port from 1 to 65535, got {value}")

    def unique(self, entries: Iterable[tuple[str, Hashable]], what: str) -> None:
        """Refuses repeated keys. `entries` has the path and the key of each element."""
        seen: dict[Hashable, str] = {}
        for path, key in entries:
            if key in seen:
                self.bad(
                    path,
                    f"{what} is used twice, first at {seen[key]}",
                    reason="FieldValueDuplicate",
                )
            else:
                seen[key] = path

    def exactly_one(self, path: str, /, **source: object) -> None:
        """Checks that exactly one of the fields, given by wire name, is set."""
        given = [name for name, value in source.items() if value is not None]
        if not given:
            self.missing(path, f"one of {', '.join(source)} is required")
        elif len(given) > 1:
            self.bad(path, f"expected only one of {', '.join(source)}, got {' and '.join(given)}")

    def no_nul(self, path: str, value: str | None) -> None:
        if value is not None and "\0" in value:
            self.bad(path, "expected text without NUL characters")


def show(value: object) -> str:
    text = repr(value[:60] if isinstance(value, str) else value)
    return text if len(text) <= 60 else f"{text[:57]}...{text[0]}"


def label_problem(text: str) -> str | None:
    """A DNS label (RFC 1123): names of namespaces, containers, volumes."""
    if len(text) > LABEL_CHARS_MAX:
        return f"expected at most {LABEL_CHARS_MAX} characters"
    if _LABEL.fullmatch(text) is None:
        return "expected lower-case letters, digits and '-', a letter or digit at both ends"
    return None


def label_1035_problem(text: str) -> str | None:
    """A DNS label that begins with a letter: names of Services."""
    if len(text) > LABEL_CHARS_MAX:
        return f"expected at most {LABEL_CHARS_MAX} characters"
    if _LABEL_1035.fullmatch(text) is None:
        return "expected lower-case letters, digits and '-', a letter first and no '-' last"
    return None


def subdomain_problem(text: str) -> str | None:
    """DNS labels joined by dots: names of most kinds."""
    if len(text) > SUBDOMAIN_CHARS_MAX:
        return f"expected at most {SUBDOMAIN_CHARS_MAX} characters"
    if _SUBDOMAIN.fullmatch(text) is None:
        return "expected lower-case letters, digits, '-' and '.', a letter or digit at both ends"
    return None


@lru_cache(maxsize=1024)  # few keys and values occur, each on many objects
def qualified_problem(text: str) -> str | None:
    """A label, annotation, taint or finalizer key: `name` or `dns.prefix/name`."""
    prefix, slash, name = text.rpartition("/")
    if slash and (subdomain_problem(prefix) is not None):
        return "expected a key such as app or example.com/app, the part before '/' a DNS name"
    if len(name) > LABEL_CHARS_MAX:
        return f"expected at most {LABEL_CHARS_MAX} characters in a key (after the '/')"
    if _QUALIFIED.fullmatch(name) is None:
        return "expected a key of letters, digits, '-', '_' and '.', a letter or digit at both ends"
    return None


@lru_cache(maxsize=1024)
def label_value_problem(text: str) -> str | None:
    if len(text) > LABEL_CHARS_MAX:
        return f"expected at most {LABEL_CHARS_MAX} characters in a label's value"
    if text and _QUALIFIED.fullmatch(text) is None:
        return (
            "expected a label's value of letters, digits, '-', '_' and '.', "
            "a letter or digit at both ends"
        )
    return None


def port_name_problem(text: str) -> str | None:
    """RFC 6335: up to 15 characters, a letter among them."""
    if len(text) > PORT_NAME_CHARS_MAX:
        return f"expected a port name of at most {PORT_NAME_CHARS_MAX} characters"
    if text.isdigit():
        spelled = "leading zero" if text.startswith("0") else "quotes"
        return f"expected a port name with a letter in it (a port number has no {spelled})"
    if _PORT_NAME.fullmatch(text) is None or not re.search("[a-z]", text):
        return "expected a port name of lower-case letters, digits and single '-', a letter in it"
    return None


def data_key_problem(text: str) -> str | None:
    """A key of a ConfigMap or Secret becomes a file name."""
    if len(text) > SUBDOMAIN_CHARS_MAX:
        return f"expected a key of at most {SUBDOMAIN_CHARS_MAX} characters"
    if _DATA_KEY.fullmatch(text) is None:
        return "expected a key of letters, digits, '-', '_' and '.'"
    if text == "." or text.startswith(".."):
        return "expected a key that can be a file name"
    return None


def env_name_problem(text: str) -> str | None:
    if _ENV_NAME.fullmatch(text) is None:
        return "expected a variable name of printable ASCII characters other than '='"
    return None


def absolute_path_problem(text: str) -> str | None:
    if not text.startswith("/"):
        return "expected an absolute path"
    return _path_problem(text)


def relative_path_problem(text: str) -> str | None:
    if not text or text.startswith("/"):
        return "expected a relative path"
    return _path_problem(text)


def _path_problem(text: str) -> str | None:
    if ".." in text.split("/"):
        return "expected a path without '..'"
    return "expected a path without NUL characters" if "\0" in text else None


def labels(found: Findings, path: str, given: StrMap) -> None:
    for key, value in given.items():
        if qualified_problem(key) or label_value_problem(value):
            at = fields.item(path, key)
            found.valid(at, key, qualified_problem)
            found.valid(at, value, label_value_problem)


def annotation_map(found: Findings, path: str, given: StrMap) -> None:
    size = 0
    for key, value in given.items():
        if qualified_problem(key.lower()):
            found.check(fields.item(path, key), qualified_problem(key.lower()), key)
        size += len(key.encode()) + len(value.encode())
    found.size(path, size, ANNOTATIONS_BYTES_MAX)


def selector(found: Findings, path: str, given: LabelSelector | None) -> None:
    """Syntax of a label selector; whether it may be unset or empty is the caller's rule."""
    if given is None:
        return
    labels(found, fields.join(path, "matchLabels"), given.match_labels)
    for index, r in enumerate(given.match_expressions):
        at = f"{path}.matchExpressions[{index}]"
        found.valid(f"{at}.key", r.key, qualified_problem)
        found.one_of(f"{at}.operator", r.operator, ("In", "NotIn", "Exists", "DoesNotExist"))
        if r.operator in ("In", "NotIn") and not r.values:
            found.missing(f"{at}.values", f"required with operator {r.operator}")
        if r.operator in ("Exists", "DoesNotExist") and r.values:
            found.forbidden(f"{at}.values", f"must be empty with operator {r.operator}")
        found.all_valid(f"{at}.values", r.values, label_value_problem)
