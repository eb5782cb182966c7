"""Substitutes variables and reads env files, as Docker Compose does.

A message names a variable and never shows a value, which may be a password.
"""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Mapping

from edgek.api.machinery.places import FileSpot
from edgek.projects.compose.project import Password
from edgek.projects.compose.reading.values import Report, Value
from edgek.util.limits import DEPTH_MAX

_USE = re.compile(r"\$(?:(\$)|([A-Za-z_]\w*)|\{(?:([A-Za-z_]\w*)(?:\}|(:?[-+?])))?)", re.ASCII)
SECRET_NAME = re.compile(
    r"(?i)PASS|PWD|(^|_)PW$|SECRET|TOKEN|KEY|CREDENTIAL|PRIVATE|SALT|AUTH|HASH"
)
SECRET_VALUE = re.compile(r"(?i)://[^/@:]{0,200}:[^/@]{1,200}@|(password|pwd|token|secret)=")
_PASSWORD_NAME = re.compile(
    r"(?i)(PASSW(OR)?D|PASSPHRASE|SECRET|TOKEN|(^|_)(PASS|PW)|_PWD"
    r"|(API|ACCESS|APP|AUTH|ENCRYPTION|MASTER|PRIVATE|SECRET)_?KEY)$"
)
_PATH_OR_FLAG = re.compile(r"(?i)~?\.{0,2}/.*|true|false|yes|no|on|off|0|1")
PLACEHOLDER = "/<{0} {1}>" * 8  # why a value is unknown, and its variable; deep, to outlast a `..`
_BRACE = re.compile("[{}]")
_ENTRY = re.compile(  # The possessive repeats keep no state for each character in quotes.
    r"""\#[^\n]* | (?:export[^\S\n]+)? (?P<name>[\w.\[\]-]+) [^\S\n]* (?:$ | [=:] [^\S\n]*
    (?: '(?P<single>(?:\\.|[^\\']++)*+)' | "(?P<double>(?:\\.|[^\\"]++)*+)"
      | (?P<bare>$|[^\s'"][^\n]*) )) | (?P<wrong>\S[^\n]*)""",
    re.VERBOSE | re.DOTALL | re.MULTILINE,
)
_RAW_ENTRY = re.compile(r"#.*|(?P<name>[^\s=]+)(?:=(?P<raw>.*)|$)|(?P<wrong>\S.*)", re.MULTILINE)
_ESCAPES = dict(zip('abfnrtv"\\$', [*'\a\b\f\n\r\t\v"\\', "$$"], strict=True))


def substitute(
    text: str, known: Mapping[str, str], at: Value, report: Report, depth: int = 0
) -> str:
    """Return the text with `$NAME` and `${NAME...}` replaced. Problems are reported at `at`."""
    out = []
    done = 0
    while use := _USE.search(text, done):
        dollar = use[1]
        name = use[2] or use[3]
        operator = use[4] or ""
        end = _closing(text, use.end()) if operator else use.end()
        if not (dollar or name) or end < 0 or depth > DEPTH_MAX:
            hint = "write ${NAME} or ${NAME:-default}, and $$ for a dollar sign"
            report.refuse(at, "expected a variable after ${", hint)
            return text
        value = dollar or known.get(name)
        is_set = bool(value) if ":" in operator else value is not None
        uses_argument = is_set if "+" in operator else not is_set
        if operator and uses_argument:
            value = substitute(text[use.end() : end - 1], known, at, report, depth + 1)
            if "?" in operator:
                hint = value[:200] or "set it in .env"
                report.refuse(at, f"the variable {name} needs a value", hint)
        elif not operator and not is_set:
            message = f"the variable {name} is not set, so it is empty"
            report.warn(at, message, "set it in .env")
            value = PLACEHOLDER.format("unset", name) if report.only_mounts else ""
        report.spend(at, len(value or ""))
        if name and value:
            note_password(name, value, at, report, is_default=bool(operator and uses_argument))
        out += [text[done : use.start()], value or ""]
        done = end
    return "".join(out) + text[done:]


def note_password(
    name: str, value: str, at: Value, report: Report, *, is_default: bool = False
) -> None:
    """Record a variable's value at the place that uses it, if it may be a password.

    A default is written in the file, and a default's own variables are recorded by themselves."""
    has_secret_name = name != "PWD" and bool(SECRET_NAME.search(name))
    if is_default:
        if has_secret_name:
            report.passwords_in(at).append(Password(value, name, is_certain=False))
        return
    has_secret_value = bool(SECRET_VALUE.search(value))
    if has_secret_name or has_secret_value or name in report.secret_variables:
        is_named = bool(_PASSWORD_NAME.search(name)) and not _PATH_OR_FLAG.fullmatch(value)
        is_certain = is_named or has_secret_value or report.secret_variables.get(name, False)
        report.passwords_in(at).append(Password(value, name, is_certain))


def _closing(text: str, start: int) -> int:
    """Return the index after the brace that closes the one opened before `start`. If the braces do
    not balance, return the index after the last closing brace, or -1 if there is none."""
    depth = 1
    end = -1
    for brace in _BRACE.finditer(text, start):
        if brace[0] == "{":
            depth += 1
        else:
            depth -= 1
            end = brace.end()
        if not depth:
            break
    return end


def read_env(
    text: str, file: str, known: ChainMap[str, str], report: Report, *, raw: bool = False
) -> dict[str, Value]:
    """Parse an env file and return its entries.

    Each entry also goes into the last map of `known`, so that later entries can refer to it."""
    text = re.sub("\r\n?", "\n", text)
    entries = {}
    line = 1
    done = 0
    for entry in (_RAW_ENTRY if raw else _ENTRY).finditer(text):
        line += text.count("\n", done, entry.start())
        done = entry.start()
        at = Value(None, FileSpot((line, 1), file))
        report.spend(at, 0)
        match entry.lastgroup:
            case "wrong":
                report.refuse(
                    at, "expected NAME=value", "close each quote; a comment begins with #"
                )
            case "name":
                at.data = known.get(entry["name"])
            case "raw":
                at.data = entry["raw"]
            case "single":
                at.data = re.sub(r"\\(.)", lambda m: "'" if m[1] == "'" else m[0], entry["single"])
            case "double":
                unescaped = re.sub(r"\\(.)", lambda m: _ESCAPES.get(m[1], m[0]), entry["double"])
                at.data = substitute(unescaped, known, at, report)
            case "bare":
                at.data = substitute(entry["bare"].partition(" #")[0].rstrip(), known, at, report)
        if at.data is not None:
            entries[entry["name"]] = at
            if used := report.passwords_in(at):
                report.secret_variables[entry["name"]] = any(it.is_certain for it in used)
            known.maps[-1][entry["name"]] = at.data
    return entries
