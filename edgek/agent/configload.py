"""Loads the Config from defaults, then a TOML file, then EDGEK_* variables, then flags.

All errors are reported together, each with its location and the closest valid name.
"""

from __future__ import annotations

import difflib
import errno
import ipaddress
import math
import os
import re
import socket
import tomllib
import typing
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import attrs

from edgek.cluster.fencing.times import LEASE_S_MAX, LEASE_S_MIN
from edgek.cluster.security import identity
from edgek.config import GOSSIP_PRESETS, Config, Encryption
from edgek.errors import FieldError, Invalid
from edgek.host.facts import ranges
from edgek.host.runtime import registries
from edgek.network.bandwidth import bandwidth
from edgek.util.safe_text import decoded, undecodable

FILE_DEFAULT = Path("/etc/edgek/agent.toml")
FILE_BYTES_MAX = 1 << 20
DOMAIN_CHARS_MAX = 56  # With it, the longest name of a pod still fits a DNS message.
RUN_DIR_BYTES_MAX = 88  # With it, the API's socket still fits the kernel's limit for such a path.
LOWEST_PORT_FILE = Path("/proc/sys/net/ipv4/ip_unprivileged_port_start")
_TYPES = typing.get_type_hints(Config)
_FOUND_OUT = ("node_name_stated", "open_ranges", "joined")
FIELDS: dict[str, Any] = {
    f.name: _TYPES[f.name] for f in attrs.fields(Config) if f.name not in _FOUND_OUT
}


def load(flags: Mapping[str, Any], environ: Mapping[str, str], file: Path | None = None) -> Config:
    """Raises Invalid with every mistake. `flags` holds only what was given (None: not given)."""
    errors: list[FieldError] = []
    values: dict[str, Any] = _podman_default(environ)
    path = file or FILE_DEFAULT
    in_file = _from_file(path, errors, required=file is not None)
    values |= in_file
    for name in FIELDS:
        text = environ.get(f"EDGEK_{name.upper()}")
        if text is not None:
            _convert(name, text, f"EDGEK_{name.upper()}", values, errors)
    for name, given in flags.items():
        if given is not None and given != ():
            _convert(name, given, f"--{name.replace('_', '-')}", values, errors)
    if "@" in (flags.get("http_proxy") or ""):
        message = "every user of this host can read a password in a flag"
        errors.append(FieldError("--http-proxy", message, f"set http_proxy in {path} instead"))
    stated = "node_name" in values
    if not stated:
        values["node_name"] = _node_name(values.get("state_dir", _DEFAULTS.state_dir))
    open_ranges = tuple(name for name in ranges.DEFAULTS if name not in values)
    try:
        values = ranges.load(values.get("state_dir", _DEFAULTS.state_dir)) | values
    except Invalid as damaged:
        hint = "restore that file, or remove it and set the cluster's pod_cidr and service_cidr"
        errors.append(FieldError("state_dir", damaged.message, hint))
    for error in _check(values):
        from_file = error.path in in_file and in_file[error.path] is values[error.path]
        errors.append(attrs.evolve(error, path=f"{path}: {error.path}") if from_file else error)
    if errors:
        raise Invalid("read configuration: it has mistakes", tuple(errors))
    return Config(**values, node_name_stated=stated, open_ranges=open_ranges)


def _node_name(state_dir: Path) -> str:
    """The host's name when its state directory was created. Objects are bound to that name, so the
    node keeps it if the host is renamed (by an operator or by DHCP)."""
    return identity.recorded_name(state_dir) or socket.gethostname().split(".")[0].lower()


def _podman_default(environ: Mapping[str, str]) -> dict[str, Any]:
    runtime = environ.get("XDG_RUNTIME_DIR") or f"/run/user/{os.getuid()}"
    return {"podman_socket": Path(runtime) / "podman" / "podman.sock"}


def _from_file(path: Path, errors: list[FieldError], *, required: bool) -> dict[str, Any]:
    values: dict[str, Any] = {}
    text = ""

    def refuse(message: str, hint: str = "") -> None:
        errors.append(FieldError(str(path), message, hint, file=str(path)))

    try:
        with path.open("rb") as opened:
            data = opened.read(FILE_BYTES_MAX + 1)
        if len(data) > FILE_BYTES_MAX:
            raise ValueError(f"it is larger than {FILE_BYTES_MAX} bytes")
        text = decoded(data)
        table = tomllib.loads(text)
    except OSError as error:
        if required or not isinstance(error, FileNotFoundError | NotADirectoryError):
            hint = "the agent's user must be allowed to read it and to enter its folder"
            refuse(f"cannot be read: {error.strerror}", hint if error.errno == errno.EACCES else "")
        return values
    except UnicodeDecodeError as error:
        refuse(undecodable(error), "save the file as UTF-8")
        return values
    except (ValueError, RecursionError) as error:
        refuse(f"is not TOML: {error}", _toml_hint(text, str(error)))
        return values
    for name, value in table.items():
        if name in FIELDS:
            _convert(name, value, f"{path}: {name}", values, errors)
            continue
        near = difflib.get_close_matches(name.lower(), FIELDS, 1)
        hint = f'did you mean "{near[0]}"?' if near else ""
        if isinstance(value, dict):
            hint = f"the file has no [sections]; {hint}".removesuffix("; ")
        where = f"{path}: {name if name.isprintable() else ascii(name)}"
        errors.append(FieldError(where, "unknown setting", hint, file=str(path)))
    return values


def _toml_hint(text: str, error: str) -> str:
    """Name a character in the faulty line that resembles TOML syntax or is invisible."""
    import unicodedata

    found = re.search(r"at line (\d+)", error)
    line = text.split("\n")[int(found[1]) - 1 if found else -1].partition("#")[0]
    for char in line:
        if not (char.isascii() and char.isprintable()) and not char.isalnum() and char != "\t":
            name = unicodedata.name(char, "a control character").lower()
            return f"the line holds U+{ord(char):04X}, {name}: type it again in plain characters"
    return 'write name = "text", name = 5, name = true or name = ["a", "b"]' if text else ""


def _convert(
    name: str, value: Any, where: str, values: dict[str, Any], errors: list[FieldError]
) -> None:
    reader = _READERS.get(FIELDS[name])
    assert reader is not None, f"Config.{name} has a type configload cannot read"
    try:
        values[name] = reader(value)
    except ValueError as error:
        is_secret = not attrs.fields_dict(Config)[name].repr
        errors.append(FieldError(where, "expected text" if is_secret else str(error)))


def _read_bool(value: Any) -> bool:
    words = {"true": True, "1": True, "yes": True, "false": False, "0": False, "no": False}
    if str(value).lower() in words:
        return words[str(value).lower()]
    raise ValueError(f"expected true or false, got {value!r}")


def _read_int(value: Any) -> int:
    if isinstance(value, bool) or not isinstance(value, int | str):
        raise ValueError(f"expected a whole number, got {value!r}")
    try:
        number = int(value)
    except ValueError:
        raise ValueError(f"expected a whole number, got {value!r}") from None
    if number.bit_length() > 63:
        raise ValueError("the number is too large")
    return number


def _read_float(value: Any) -> float:
    try:
        number = float(value)
    except TypeError, ValueError, OverflowError:
        number = math.nan
    if math.isnan(number):
        raise ValueError(f"expected a number, got {value!r}")
    return number


def _read_str(value: Any) -> str:
    if not isinstance(value, str) or "\0" in value:
        raise ValueError(f"expected text, got {value!r}")
    return value


def _read_path(value: Any) -> Path:
    path = Path(_read_str(value))
    if not path.is_absolute():
        raise ValueError(f"expected an absolute path, got {value!r}")
    return path


def _read_tuple(value: Any) -> tuple[str, ...]:
    if isinstance(value, str):
        return tuple(part.strip() for part in _read_str(value).split(",") if part.strip())
    if not isinstance(value, list | tuple):
        raise ValueError(f'expected a list such as ["a", "b"], got {value!r}')
    return tuple(_read_str(part) for part in value)


_READERS: dict[Any, Callable[[Any], Any]] = {
    bool: _read_bool,
    int: _read_int,
    float: _read_float,
    str: _read_str,
    Path: _read_path,
    tuple[str, ...]: _read_tuple,
}


def _check_entries(values: Mapping[str, Any]) -> list[FieldError]:
    from edgek.host.facts.devices import parse

    parsers: dict[str, Callable[[str], object]] = {
        "devices": parse,
        "dns_upstream": _check_upstream,
        "ingress_trusted_proxies": _check_range,
        "registry_mirrors": registries.mirror,
        "registries_insecure": registries.registry,
        "registry_cas": _check_authority,
    }
    errors = []
    for field, parser in parsers.items():
        for entry in values.get(field, ()):
            try:
                parser(entry)
            except ValueError as error:
                errors.append(FieldError(field, str(error)))
    return errors


def _check_proxy(values: Mapping[str, Any]) -> list[FieldError]:
    if not values.get("http_proxy"):
        return []
    from edgek.util.net import outbound

    errors = []
    try:
        outbound.parse(values["http_proxy"])
    except ValueError as error:
        errors.append(FieldError("http_proxy", str(error)))
    for entry in values.get("no_proxy", ()):
        try:
            outbound.direct_entry(entry)
        except ValueError as error:
            errors.append(FieldError("no_proxy", str(error)))
    return errors


def _check_range(text: str) -> None:
    try:
        ipaddress.ip_network(text.replace("%", "?"), strict=False)  # HAProxy takes no zone.
    except ValueError:
        raise ValueError(f"expected an address or a range, got {text!r}") from None


def _check_upstream(entry: str) -> None:
    port = re.fullmatch(r"(?:\[.*\]|[^:]*):(\d+)", entry)
    if port and int(port[1]) > 65535:
        raise ValueError(f"expected a port up to 65535, got {entry!r}")


def _check_authority(entry: str) -> None:
    _, file = registries.authority(entry)
    try:
        with file.open("rb") as opened:
            pem = opened.read(FILE_BYTES_MAX)
    except OSError as error:
        raise ValueError(f"{file} cannot be read: {error.strerror}") from None
    if b"-----BEGIN CERTIFICATE-----" not in pem:
        raise ValueError(f"{file} holds no certificate in PEM; convert it with openssl x509")


def _check_ranges(values: Mapping[str, Any]) -> list[FieldError]:
    errors = []
    for (low, high), fields in _RANGES.items():
        message = f"{low} or more" if high == math.inf else f"{low} to {high}"
        errors += [
            FieldError(field, f"expected {message}, got {values[field]}")
            for field in fields
            if not low <= values.get(field, low) <= high
        ]
    return errors


def _check_networks(values: Mapping[str, Any]) -> list[FieldError]:
    errors = []
    bits = values.get("node_pod_prefix", _DEFAULTS.node_pod_prefix)
    for field in ("pod_cidr", "service_cidr"):
        try:
            network = ipaddress.IPv4Network(values.get(field, getattr(_DEFAULTS, field)))
        except ValueError as error:
            errors.append(FieldError(field, f"expected an IPv4 network: {error}"))
            continue
        if field == "pod_cidr" and network.prefixlen > bits >= 0:
            message = f"{network} is smaller than one node's part of it, a /{bits}"
            errors.append(FieldError(field, message, "widen it, or raise node_pod_prefix"))
        if field == "service_cidr" and network.prefixlen > 28 and not values.get("dns_ip"):
            errors.append(FieldError(field, f"{network} is too small: expected a /28 or larger"))
    return errors


def _check(values: Mapping[str, Any]) -> list[FieldError]:
    """Rules across fields; addresses are checked here so that the agent fails before it starts."""
    errors: list[FieldError] = []
    name = values["node_name"]
    if not re.fullmatch(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?", name):
        errors.append(
            FieldError("node_name", f"expected a DNS label, got {name!r}", "set --node-name")
        )
    errors += [
        FieldError("host_paths_exposed", f"expected an absolute path, got {path!r}")
        for path in values.get("host_paths_exposed", ())
        if not path.startswith("/") or "\0" in path
    ]
    errors += _check_networks(values)
    for field in ("node_ip", "dns_ip"):
        if values.get(field):
            try:
                ipaddress.IPv4Address(values[field])
            except ValueError as error:
                errors.append(FieldError(field, f"expected an IPv4 address: {error}"))
    errors += _check_prefix(values)
    errors += _check_pool(values)
    errors += _check_entries(values)
    errors += _check_proxy(values)
    errors += _check_encryption(values)
    errors += _check_names(values)
    errors += _check_ports(values)
    lease_s = values.get("lease_s", _DEFAULTS.lease_s)
    if not LEASE_S_MIN <= lease_s <= LEASE_S_MAX or round(lease_s * 1000) / 1000 != lease_s:
        message = f"expected {LEASE_S_MIN} to {LEASE_S_MAX} seconds in whole milliseconds"
        errors.append(FieldError("lease_s", f"{message}, got {lease_s}"))
    believed_s = values.get("restart_believed_s", _DEFAULTS.restart_believed_s)
    if not 0 <= believed_s <= RESTART_BELIEVED_S_MAX:
        message = f"expected 0 to {RESTART_BELIEVED_S_MAX} seconds, got {believed_s}"
        errors.append(FieldError("restart_believed_s", message))
    errors += _check_ranges(values)
    errors += _check_image_gc(values)
    errors += _check_backups(values)
    try:
        bandwidth(values.get("transfer_bandwidth", ""))
    except ValueError as error:
        errors.append(FieldError("transfer_bandwidth", str(error)))
    gossip_port = values.get("gossip_port", _DEFAULTS.gossip_port)
    if values.get("ingress_http_port", 80) == values.get("ingress_https_port", 443):
        errors.append(FieldError("ingress_https_port", "it must differ from ingress_http_port"))
    if values.get("discovery") and not 1 <= gossip_port < 65535:
        errors.append(FieldError("gossip_port", "discovery needs the port above it"))
    low, high = (values.get(f, getattr(_DEFAULTS, f)) for f in ("node_port_min", "node_port_max"))
    if not 1 <= low <= high <= 65535:
        errors.append(FieldError("node_port_min", f"expected 1 <= {low} <= {high} <= 65535"))
    return errors


def _check_names(values: Mapping[str, Any]) -> list[FieldError]:
    """Check the texts that a part of the agent would refuse only once it starts."""
    errors = []
    preset = values.get("gossip_preset", _DEFAULTS.gossip_preset)
    if preset.lower() not in GOSSIP_PRESETS:
        message = f"expected one of {', '.join(GOSSIP_PRESETS)}, got {preset!r}"
        errors.append(FieldError("gossip_preset", message, 'for a slow or distant link, use "wan"'))
    domain = values.get("cluster_domain", _DEFAULTS.cluster_domain).removesuffix(".")
    if len(domain) > DOMAIN_CHARS_MAX or not re.fullmatch(r"[\w-]+(\.[\w-]+)*", domain, re.ASCII):
        message = f"expected a DNS name of up to {DOMAIN_CHARS_MAX} characters, got {domain!r}"
        errors.append(FieldError("cluster_domain", message, 'such as "cluster.local"'))
    if len(os.fsencode(values.get("run_dir", _DEFAULTS.run_dir))) > RUN_DIR_BYTES_MAX:
        hint = f"choose a path of up to {RUN_DIR_BYTES_MAX} bytes"
        errors.append(FieldError("run_dir", "it is too long for the API's socket", hint))
    return errors


def _check_ports(values: Mapping[str, Any]) -> list[FieldError]:
    """Check that the agent can bind its ports. The port 0 stands for any that is free."""
    errors = []
    needed = ("gossip_port", "peer_port", "dns_port")  # The agent ends without one of these.
    users: dict[int, str] = {}
    # The defaults come first, so that a clash is reported at a setting that the user wrote.
    for field in sorted((*needed, "api_port", "http_port", "https_port"), key=values.__contains__):
        port = values.get(field, getattr(_DEFAULTS, field))
        if port and users.setdefault(port, field) != field:
            errors.append(FieldError(field, f"{port} is also {users[port]}", "choose another port"))
        elif field in needed and 0 < port < (lowest := _lowest_port()):
            message = f"the agent is not root, and may not listen on port {port}"
            errors.append(FieldError(field, message, f"choose a port from {lowest} on"))
    discovery_port = values.get("gossip_port", _DEFAULTS.gossip_port) + 1
    if values.get("discovery") and users.get(discovery_port) == "dns_port":
        message = f"it needs port {discovery_port}, which is dns_port"
        errors.append(FieldError("discovery", message, "change dns_port or gossip_port"))
    return errors


def _lowest_port() -> int:
    """Return the lowest port on which a user may listen on this host, or 0 if that is unknown."""
    try:
        return int(LOWEST_PORT_FILE.read_text())
    except OSError, ValueError:
        return 0


def _check_prefix(values: Mapping[str, Any]) -> list[FieldError]:
    from edgek.api.machinery.dualstack import PREFIX_BITS

    prefix = values.get("ipv6_prefix", _DEFAULTS.ipv6_prefix)
    message = f"expected an IPv6 network of {PREFIX_BITS} bits, got {prefix!r}"
    hint = f'such as "{_DEFAULTS.ipv6_prefix}", or "" for IPv4 only'
    try:
        network = ipaddress.IPv6Network(prefix or _DEFAULTS.ipv6_prefix)
    except ValueError as error:
        return [FieldError("ipv6_prefix", f"{message}: {error}", hint)]
    if network.prefixlen != PREFIX_BITS:
        return [FieldError("ipv6_prefix", message, hint)]
    is_ipv4 = network.network_address.ipv4_mapped is not None
    if is_ipv4 or network.is_multicast or network.is_link_local or network.is_reserved:
        return [FieldError("ipv6_prefix", f"{prefix} is no network that can be routed", hint)]
    return []


def _check_pool(values: Mapping[str, Any]) -> list[FieldError]:
    from edgek.network.addresses.blocks import address_spans, clip

    try:
        pool = address_spans(values.get("lb_pool", ()))
        for field in ("pod_cidr", "service_cidr", "ipv6_prefix"):
            text = values.get(field, getattr(_DEFAULTS, field))
            if not text:
                continue  # no IPv6
            net = ipaddress.ip_network(text)
            if clip(pool, int(net[0]), int(net[-1]) + 1):
                return [FieldError("lb_pool", f"it overlaps {field} {net}")]
    except Invalid as error:
        return [FieldError("lb_pool", error.message, error.hint)]
    except ValueError:  # of the network: said already
        return []
    return []


def _check_backups(values: Mapping[str, Any]) -> list[FieldError]:
    if not values.get("backup_schedule"):
        return []
    from edgek.api import schedule

    errors = [
        FieldError(name, "backup_schedule needs an absolute path here")
        for name in ("backup_dir", "backup_passphrase_file")
        if not values.get(name, "").startswith("/")
    ]
    if values.get("backup_keep", 1) < 1:
        errors.append(FieldError("backup_keep", "expected at least 1"))
    try:
        schedule.parse(values["backup_schedule"])
    except ValueError as error:
        errors.append(FieldError("backup_schedule", str(error)))
    return errors


def _check_image_gc(values: Mapping[str, Any]) -> list[FieldError]:
    names = ("image_gc_low_percent", "image_gc_high_percent")
    low, high = (values.get(name, getattr(_DEFAULTS, name)) for name in names)
    if 0 <= low <= high <= 100:
        return []
    given = next((name for name in names if name in values), names[0])
    message = "expected 0 <= image_gc_low_percent <= image_gc_high_percent <= 100"
    return [FieldError(given, f"{message}, got {low}, {high}")]


def _check_encryption(values: Mapping[str, Any]) -> list[FieldError]:
    wanted = values.get("network_encryption", _DEFAULTS.network_encryption)
    from edgek.network.route_plan import TUNNEL_PORT

    modes = [mode.value for mode in Encryption]
    if wanted not in modes:
        known = f"{', '.join(modes[:-1])} or {modes[-1]}"
        return [FieldError("network_encryption", f"expected {known}, got {wanted!r}")]
    port = values.get("wireguard_port", _DEFAULTS.wireguard_port)
    if not 1 <= port <= 65535:
        return [FieldError("wireguard_port", f"expected 1 to 65535, got {port}")]
    others = {
        "gossip_port": values.get("gossip_port", _DEFAULTS.gossip_port),
        "dns_port": values.get("dns_port", _DEFAULTS.dns_port),
    }
    taken = [name for name, number in others.items() if number == port]
    taken += ["VXLAN's"] if port == TUNNEL_PORT else []
    low, high = (values.get(f, getattr(_DEFAULTS, f)) for f in ("node_port_min", "node_port_max"))
    taken += ["one of the NodePorts"] if low <= port <= high else []
    # With auto, most hosts never open the port, so its default must not stop an agent.
    is_chosen = wanted == Encryption.AUTO.value and "wireguard_port" in values
    if taken and (is_chosen or Encryption(wanted).is_always_on):
        return [FieldError("wireguard_port", f"{port} is {taken[0]}: choose another")]
    return []


_RANGES: dict[tuple[float, float], tuple[str, ...]] = {
    (1, math.inf): (
        "image_pulls_max",
        "container_log_bytes_max",
        "container_log_files_max",
        "podman_calls_max",
        "body_bytes_max",
        "connections_max",
        "write_queue_max",
        "watch_buffer_events_max",
    ),
    (0, math.inf): (
        "settle_s",
        "status_flush_s",
        "log_revisions_kept",
        "events_kept_max",
        "pods_max",
        "restart_backoff_s",
        "restart_backoff_max_s",
        "pull_backoff_max_s",
    ),
    (0.001, math.inf): ("idle_timeout_s",),
    (0.001, 10**8): ("podman_timeout_s",),
    (0, 10**8): ("shutdown_grace_s",),
    (0, 65535): ("dns_port", "http_port", "https_port", "gossip_port", "peer_port", "api_port"),
    (1, 65535): ("ingress_http_port", "ingress_https_port"),
    (15_360, 131_072): ("ingress_header_bytes_max",),
    (0, 30): ("node_pod_prefix",),
}
RESTART_BELIEVED_S_MAX = 600  # gossip believes nobody for longer (gossip/extension.py)
_DEFAULTS = Config(node_name="defaults")
