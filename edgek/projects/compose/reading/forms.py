"""Converts Compose's scalars and expands its short forms.

Each function raises ValueError with what it expected, and perhaps a hint.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable
from ipaddress import ip_address
from typing import Any

from edgek.api.machinery.places import BOOLEAN_WORDS

RANGE_MAX = 1000  # ports; each becomes an entry of the pod
_DURATION = "a duration such as 30s or 1m30s"
_NUMBER = r"([0-9]{1,18}(?:\.[0-9]{0,18})?|\.[0-9]{1,18})"
_PIECE = re.compile(  # a gap, an escape, two kinds of quotes, plain text, or an error
    r"""([ \t\r\n]+|[;&]\s*\Z) | (\\.) | '([^']*)' | "((?:\\.|[^\\"])*)"
    | (\$\([^()]*\)|`[^`]*`|[^\\'";&|<>]) | .""",
    re.VERBOSE | re.DOTALL,
)
_PROPAGATIONS = ("shared", "slave", "private", "rshared", "rslave", "rprivate")


def text(value: Any) -> str:
    """Return a YAML scalar as text, and "" for null."""
    if isinstance(value, dict | list):
        raise ValueError("expected text", "put it in quotes if it has a colon or a bracket")
    if isinstance(value, bool | float):
        return str(value).lower().removesuffix(".0")
    return "" if value is None else str(value)


def _match(pattern: str, value: Any, expected: str) -> re.Match[str]:
    """Match a value's whole text against a pattern, or raise ValueError naming `expected`."""
    if match := re.fullmatch(pattern, text(value), re.ASCII):
        return match
    raise ValueError(f"expected {expected}, got {text(value)[:60]!r}")


def choice(*words: str) -> Callable[[Any], str]:
    """Return a converter that accepts only these words."""
    return lambda value: _match("|".join(words), value, f"one of {', '.join(words)}")[0]


def boolean(value: Any) -> bool:
    """Parse true or false, or another of YAML's words for them, such as yes and off."""
    word = _match("(?i)true|false|yes|no|on|off|y|n", value, "true or false")[0].lower()
    return BOOLEAN_WORDS.get(word, word == "true")


def integer(value: Any) -> int:
    """Parse a whole number, which may have a sign."""
    return int(_match(r"[-+]?\d{1,19}", value, "a whole number")[0])


def number(value: Any) -> float:
    """Parse a decimal number without a sign."""
    return float(_match(_NUMBER, value, "a number")[0])


def mode(value: Any) -> int:
    """Parse a file mode, given as a number or as octal text."""
    if type(value) is int and 0 <= value <= 0o7777:
        return value
    return int(_match("(?:0o?)?([0-7]{1,4})", value, "a mode such as 0440")[1], 8)


def size(value: Any) -> int:
    """Parse a size such as 512m into bytes. The units are powers of 1024."""
    match = _match(f"(?i){_NUMBER} ?(?:([kmgtp])i?)?b?", value, "a size such as 512m or 2g")
    power = "bkmgtp".index((match[2] or "b").lower())
    return int(float(match[1]) * 1024**power)


def seconds(value: Any) -> float:
    """Parse a duration such as 1m30s into seconds."""
    import durationpy  # An agent without Compose projects does not need it.

    written = _match("(?!.*mm)[0-9.].{0,60}", value, _DURATION)[0]  # mm would be months.
    try:
        return float(durationpy.from_str(written).total_seconds())
    except durationpy.DurationError:
        raise ValueError(f"expected {_DURATION}, got {written!r}") from None


def address(value: Any) -> str:
    """Return an IP address in its normal form without brackets, or "" for an empty value."""
    bare = text(value).strip("[]")
    try:
        return str(ip_address(bare)) if bare else ""
    except ValueError:
        raise ValueError(f"expected an IP address, got {bare[:60]!r}") from None


def absolute(value: Any) -> str:
    """Return a path in its normal form. The path must be absolute."""
    return posixpath.normpath("/" + _match("/+(.*)", value, "an absolute path in the container")[1])


def external(value: Any) -> bool | str:
    """Parse `external` as a flag, or return the name in its old form, `external: {name: ...}`."""
    if not isinstance(value, dict):
        return boolean(value)
    return text(value.get("name")) or True


def words(value: Any) -> list[str]:
    """Splits a command as Docker does. Unlike in a shell, a backslash escapes any character."""
    if isinstance(value, list):
        return [text(word) for word in value]
    word_parts: list[list[str]] = [[]]
    for piece in _PIECE.finditer(text(value)):
        if piece.lastindex is None:
            if piece[0] in "\\'\"":
                raise ValueError(f"the command ends inside {piece[0]}", "close it, or write a list")
            hint = "Docker drops the rest of the command; remove that, or write sh -c '...'"
            raise ValueError(f"no shell reads the {piece[0]} in this command", hint)
        if piece.lastindex == 1:
            word_parts.append([])
        else:
            part = piece[piece.lastindex]
            if piece[2] or piece[4]:  # an escape, or text in double quotes
                part = re.sub(r"(?s)\\(.)", _escaped, part)
            word_parts[-1].append(part)
    return ["".join(parts) for parts in word_parts if parts]


def _escaped(match: re.Match[str]) -> str:
    """Return the character that a backslash escape means."""
    return {"n": "\n", "t": "\t"}.get(match[1], match[1])


def health_test(value: Any) -> list[str]:
    """Return a health check's `test` as a list. A string becomes a CMD-SHELL command."""
    test = words(value) if isinstance(value, list) else ["CMD-SHELL", text(value)]
    if not test or test[0] == "NONE":
        return test
    if test[0] not in ("CMD", "CMD-SHELL") or len(test) == 1:
        raise ValueError("expected CMD or CMD-SHELL and then a command, or NONE")
    return test


def _ports(value: Any) -> range:
    """Parse a port, or a range such as 8000-8010."""
    match = _match(r"(\d{1,5})(?:-(\d{1,5}))?", value, "a port or a range of ports")
    first, last = int(match[1]), int(match[2] or match[1])
    if not 0 < first <= last < 65536:
        raise ValueError(f"expected ports from 1 to 65535, the lower one first, got {match[0]}")
    return range(first, last + 1)


def port(value: Any) -> int:
    """Parse one port number from 1 to 65535."""
    return _ports(integer(value))[0]


def protocol(value: Any) -> str:
    """Return tcp, udp or sctp in lower case."""
    return choice("tcp", "udp", "sctp")(text(value).lower())


def published(value: Any) -> str | None:
    """Return a published port or range as text, or None if it is empty or 0."""
    if text(value) in ("", "0"):
        return None
    ports = _ports(value)
    return f"{ports[0]}-{ports[-1]}" if len(ports) > 1 else str(ports[0])


def exposed(value: Any) -> str:
    """Check an entry of `expose`, such as 53/udp, and return it in lower case."""
    match = _match("(?i)([^/]*)(/tcp|/udp|/sctp)?", value, "a port such as 80 or 53/udp")
    _ports(match[1])
    return match[0].lower()


def short_ports(spec: str) -> list[dict[str, Any]]:
    """Expand [[ADDRESS:]PUBLISHED:]TARGET[/PROTOCOL] into a long form for each port."""
    rest, _, protocol = spec.partition("/")
    host, outer, inner = ["", "", *rest.rsplit(":", 2)][-3:]
    targets = _ports(inner)
    if len(targets) > RANGE_MAX:
        raise ValueError(f"a range of more than {RANGE_MAX} ports", "use network_mode: host")
    outers = _ports(outer) if outer and len(targets) > 1 else [outer] * len(targets)
    if len(outers) != len(targets):
        raise ValueError(f"the ranges {outer} and {inner} differ in length")
    same = {"host_ip": address(host) or None, "protocol": protocol.lower() or None}
    return [{"target": t, "published": p, **same} for t, p in zip(targets, outers, strict=True)]


def short_volume(spec: str) -> dict[str, Any]:
    """Expand [SOURCE:]TARGET[:OPTIONS] into the long form of a mount."""
    match = _match("(?:([^:]+):)?([^:]+)(?::([^:]+))?", spec, "[SOURCE:]TARGET[:OPTIONS]")
    kind = "bind" if (match[1] or "").startswith((".", "/", "~")) else "volume"
    long: dict[str, Any] = {"type": kind, "source": match[1], "target": match[2]}
    bind: dict[str, Any] = {"create_host_path": True} if kind == "bind" else {}
    long["bind"] = bind
    for option in (match[3] or "rw").split(","):
        if option in ("ro", "rw"):
            long["read_only"] = True if option == "ro" else None
        elif option in ("z", "Z", *_PROPAGATIONS):
            bind["propagation" if option in _PROPAGATIONS else "selinux"] = option
        elif option == "nocopy":
            long["volume"] = {"nocopy": True}
        # Only Docker for Mac had these three. A placeholder for a variable may be any option.
        elif option not in ("cached", "delegated", "consistent") and "/<unrecorded " not in option:
            raise ValueError(f"unknown option {option[:60]!r} of a mount", "write ro or rw")
    return {**long, "bind": bind or None}


def short_device(spec: str) -> dict[str, Any]:
    """Expand DEVICE[:TARGET][:PERMISSIONS] into the long form of a device."""
    try:
        match = _match("([^:]+)(?::(/[^:]*))?(?::([rwm]+))?", spec, "DEVICE[:TARGET][:rwm]")
    except ValueError as error:
        hint = "for a path with a colon, write {source: PATH, target: PATH}"
        raise ValueError(*error.args, hint) from None
    return {"source": match[1], "target": match[2], "permissions": match[3]}


def volumes_from(value: Any) -> str:
    """Check an entry of `volumes_from`, and return it."""
    return _match(r"(container:)?[\w.-]+(:r[ow])?", value, "SERVICE, SERVICE:ro or SERVICE:rw")[0]


def assignment(entry: str) -> tuple[str, str | None]:
    """Split NAME=VALUE into the name and the value, which is None without the equals sign."""
    name, equals, value = entry.partition("=")
    return name, value if equals else None


def host_entry(entry: str) -> tuple[str, str]:
    """Split an entry of `extra_hosts` into the host name and the address."""
    match = _match("([^=:]+)[=:](.+)", entry, "HOST=ADDRESS")
    return match[1], match[2]
