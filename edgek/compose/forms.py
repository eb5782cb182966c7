"""Converts Compose's scalars and expands its short forms.

Each function raises ValueError with what it expected, and perhaps a hint.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable
from ipaddress import ip_address
from typing import Any

from edgek.api.files.places import BOOLEAN_WORDS

RANGE_MAX = 1000  # ports; each becomes an entry of the pod
_NUMBER = r"([0-9]{1,18}(?:\.[0-9]{0,18})?|\.[0-9]{1,18})"
_SECONDS = {"ns": 1e-9, "us": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600, "d": 86400}
_PERIOD = f"{_NUMBER}({'|'.join(_SECONDS)})"
_PIECE = re.compile(  # a gap, an escape, two kinds of quotes, plain text, or an error
    r"""([ \t\r\n]+|[;&]\s*\Z) | (\\.) | '([^']*)' | "((?:\\.|[^\\"])*)"
    | (\$\([^()]*\)|`[^`]*`|[^\\'";&|<>]) | .""",
    re.VERBOSE | re.DOTALL,
)
_PROPAGATIONS = ("shared", "slave", "private", "rshared", "rslave", "rprivate")


def text(value: Any) -> str:
    if isinstance(value, dict | list):
        raise ValueError("expected text", "put it in quotes if it has a colon or a bracket")
    if isinstance(value, bool | float):
        return str(value).lower().removesuffix(".0")
    return "" if value is None else str(value)


def _match(pattern: str, value: Any, expected: str) -> re.Match[str]:
    if found := re.fullmatch(pattern, text(value), re.ASCII):
        return found
    raise ValueError(f"expected {expected}, got {text(value)[:60]!r}")


def choice(*words: str) -> Callable[[Any], str]:
    return lambda value: _match("|".join(words), value, f"one of {', '.join(words)}")[0]


def boolean(value: Any) -> bool:
    word = _match("(?i)true|false|yes|no|on|off|y|n", value, "true or false")[0].lower()
    return BOOLEAN_WORDS.get(word, word == "true")


def integer(value: Any) -> int:
    return int(_match(r"[-+]?\d{1,19}", value, "a whole number")[0])


def number(value: Any) -> float:
    return float(_match(_NUMBER, value, "a number")[0])


def mode(value: Any) -> int:
    if type(value) is int and 0 <= value <= 0o7777:
        return value
    return int(_match("(?:0o?)?([0-7]{1,4})", value, "a mode such as 0440")[1], 8)


def size(value: Any) -> int:
    found = _match(f"(?i){_NUMBER} ?(?:([kmgtp])i?)?b?", value, "a size such as 512m or 2g")
    return int(float(found[1]) * (1 << 10 * "bkmgtp".index((found[2] or "b").lower())))


def seconds(value: Any) -> float:
    whole = _match(f"0|(?:{_PERIOD}){{1,7}}", value, "a duration such as 30s or 1m30s")[0]
    return float(sum(float(count) * _SECONDS[unit] for count, unit in re.findall(_PERIOD, whole)))


def address(value: Any) -> str:
    found = text(value).strip("[]")
    try:
        return found and str(ip_address(found))
    except ValueError:
        raise ValueError(f"expected an IP address, got {found[:60]!r}") from None


def absolute(value: Any) -> str:
    return posixpath.normpath("/" + _match("/+(.*)", value, "an absolute path in the container")[1])


def external(value: Any) -> bool | str:
    """Returns the name for the old form, `external: {name: ...}`."""
    return text(value.get("name")) or True if isinstance(value, dict) else boolean(value)


def words(value: Any) -> list[str]:
    """Splits a command as Docker does. Unlike in a shell, a backslash escapes any character."""
    if isinstance(value, list):
        return [text(each) for each in value]
    found: list[list[str]] = [[]]
    for piece in _PIECE.finditer(text(value)):
        if piece.lastindex is None:
            if piece[0] in "\\'\"":
                raise ValueError(f"the command ends inside {piece[0]}", "close it, or write a list")
            hint = "Docker drops the rest of the command; remove that, or write sh -c '...'"
            raise ValueError(f"no shell reads the {piece[0]} in this command", hint)
        if piece.lastindex == 1:
            found.append([])
        else:
            part = piece[piece.lastindex]
            found[-1].append(re.sub(r"(?s)\\(.)", _escaped, part) if piece[2] or piece[4] else part)
    return ["".join(parts) for parts in found if parts]


def _escaped(found: re.Match[str]) -> str:
    return {"n": "\n", "t": "\t"}.get(found[1], found[1])


def health_test(value: Any) -> list[str]:
    found = words(value) if isinstance(value, list) else ["CMD-SHELL", text(value)]
    if found and found[0] != "NONE" and (found[0] not in ("CMD", "CMD-SHELL") or not found[1:]):
        raise ValueError("expected CMD or CMD-SHELL and then a command, or NONE")
    return found


def _ports(value: Any) -> range:
    found = _match(r"(\d{1,5})(?:-(\d{1,5}))?", value, "a port or a range of ports")
    first, last = int(found[1]), int(found[2] or found[1])
    if not 0 < first <= last < 65536:
        raise ValueError(f"expected ports from 1 to 65535, the lower one first, got {found[0]}")
    return range(first, last + 1)


def port(value: Any) -> int:
    return _ports(integer(value))[0]


def protocol(value: Any) -> str:
    return choice("tcp", "udp", "sctp")(text(value).lower())


def published(value: Any) -> str | None:
    if text(value) in ("", "0"):
        return None
    found = _ports(value)
    return f"{found[0]}-{found[-1]}" if found[1:] else str(found[0])


def exposed(value: Any) -> str:
    found = _match("(?i)([^/]*)(/tcp|/udp|/sctp)?", value, "a port such as 80 or 53/udp")
    _ports(found[1])
    return found[0].lower()


def short_ports(spec: str) -> list[dict[str, Any]]:
    """[[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL]"""
    rest, _, protocol = spec.partition("/")
    host, outer, inner = ["", "", *rest.rsplit(":", 2)][-3:]
    targets = _ports(inner)
    if len(targets) > RANGE_MAX:
        raise ValueError(f"a range of more than {RANGE_MAX} ports", "use network_mode: host")
    outers = _ports(outer) if outer and targets[1:] else [outer] * len(targets)
    if len(outers) != len(targets):
        raise ValueError(f"the ranges {outer} and {inner} differ in length")
    same = {"host_ip": address(host) or None, "protocol": protocol.lower() or None}
    return [{"target": t, "published": p, **same} for t, p in zip(targets, outers, strict=True)]


def short_volume(spec: str) -> dict[str, Any]:
    found = _match("(?:([^:]+):)?([^:]+)(?::([^:]+))?", spec, "[SOURCE:]TARGET[:OPTIONS]")
    kind = "bind" if (found[1] or "").startswith((".", "/", "~")) else "volume"
    long: dict[str, Any] = {"type": kind, "source": found[1], "target": found[2]}
    long["bind"] = bind = dict[str, Any](create_host_path=True) if kind == "bind" else {}
    for option in (found[3] or "rw").split(","):
        if option in ("ro", "rw"):
            long["read_only"] = option == "ro" or None
        elif option in ("z", "Z", *_PROPAGATIONS):
            bind["propagation" if option in _PROPAGATIONS else "selinux"] = option
        elif option == "nocopy":
            long["volume"] = {"nocopy": True}
        elif option not in ("cached", "delegated", "consistent"):  # Only Docker for Mac had these.
            raise ValueError(f"unknown option {option[:60]!r} of a mount", "write ro or rw")
    return {**long, "bind": bind or None}


def short_device(spec: str) -> dict[str, Any]:
    found = _match("([^:]+)(?::(/[^:]*))?(?::([rwm]+))?", spec, "DEVICE[:TARGET][:rwm]")
    return {"source": found[1], "target": found[2], "permissions": found[3]}


def assignment(entry: str) -> tuple[str, str | None]:
    name, equals, value = entry.partition("=")
    return name, value if equals else None


def host_entry(entry: str) -> tuple[str, str]:
    found = _match("([^=:]+)[=:](.+)", entry, "HOST=ADDRESS")
    return found[1], found[2]
