"""Writes the arguments of Docker's `run` as a Compose service."""

from __future__ import annotations

import re
from collections.abc import Sequence
from getopt import GetoptError, getopt

from edgek.api.document import Doc
from edgek.util.safe_text import yaml_text

# The keys of a service, each with the names of its flag.
_LISTS = {
    "ports": ("p", "publish"),
    "volumes": ("v", "volume"),
    "environment": ("e", "env"),
    "labels": ("l", "label"),
    "devices": ("device",),
    "dns": ("dns",),
    "env_file": ("env-file",),
    "cap_add": ("cap-add",),
    "cap_drop": ("cap-drop",),
    "extra_hosts": ("add-host",),
}
_VALUES = {
    "container_name": ("name",),
    "restart": ("restart",),
    "user": ("u", "user"),
    "working_dir": ("w", "workdir"),
    "mem_limit": ("m", "memory"),
    "cpus": ("cpus",),
    "gpus": ("gpus",),
    "hostname": ("h", "hostname"),
    "shm_size": ("shm-size",),
    "network_mode": ("net", "network"),
    "init": ("init",),
    "privileged": ("privileged",),
    "read_only": ("read-only",),
}
_KEYS = {flag: key for key, flags in (_LISTS | _VALUES).items() for flag in flags}
# Docker's other long flags take a value.
_SWITCHES = (
    "detach",
    "init",
    "interactive",
    "no-healthcheck",
    "oom-kill-disable",
    "privileged",
    "publish-all",
    "quiet",
    "read-only",
    "rm",
    "sig-proxy",
    "tty",
)
_SHORT = "diPqta:c:e:h:l:m:p:u:v:w:"


def hint(args: Sequence[str]) -> str:
    """Return how to run the container with Compose, or "" if it is not meant to serve."""
    names = {word[2:].partition("=")[0] for word in args if word.startswith("--")}
    longs = [name if name in _SWITCHES else f"{name}=" for name in names]
    try:
        flags, (image, *command) = getopt([arg.replace("$", "$$") for arg in args], _SHORT, longs)
    except GetoptError, ValueError:
        return ""
    if {"-d", "--detach", "-p", "--publish", "--restart"}.isdisjoint(dict(flags)):
        return ""
    service: Doc = {"image": image}
    left_out = [flag for flag, value in flags if not _add(service, flag.lstrip("-"), value)]
    name = service.get("container_name") or re.split("[:@]", image.rpartition("/")[2])[0]
    doc: Doc = {"services": {name: service | ({"command": command} if command else {})}}
    if named := re.findall(r"^(\w[\w.-]*):/", "\n".join(service.get("volumes", ())), re.MULTILINE):
        doc["volumes"] = {volume: {} for volume in named}
    text = "save the lines below as compose.yaml in a new folder, and run `edgek compose up -d`"
    if left_out:
        text += f"\n  They leave out {', '.join(dict.fromkeys(left_out))}; "
        text += "`edgek help compose-keys` lists the keys that you can add."
    return f"{text}\n\n{yaml_text(doc)}"


def _add(service: Doc, flag: str, value: str) -> bool:
    """Give the service a flag's key. Return False if the flag is left out."""
    value = value.removeprefix("=")  # as in -p=80:80
    key = _KEYS.get(flag)
    if key is None or (key == "network_mode" and value not in ("host", "none")):
        return flag in ("d", "detach")
    given = True if flag in _SWITCHES else value
    service[key] = [*service.get(key, ()), given] if key in _LISTS else given
    return True
