"""Writes the arguments of Docker's `run` as a Compose service."""

from __future__ import annotations

import re
from collections.abc import Sequence
from getopt import GetoptError, getopt

from edgek.api.document import Doc
from edgek.util.safe_text import yaml_text

# Each word has the names of a flag, and last its key in Compose.
_LISTS = """p,publish,ports v,volume,volumes e,env,environment l,label,labels device,devices dns
    env-file,env_file cap-add,cap_add cap-drop,cap_drop add-host,extra_hosts"""
_VALUES = """name,container_name restart u,user w,workdir,working_dir m,memory,mem_limit cpus gpus
    hostname shm-size,shm_size net,network,network_mode init privileged read-only,read_only"""
# Docker's other long flags take a value.
_SWITCHES = """detach init interactive no-healthcheck oom-kill-disable privileged publish-all quiet
    read-only rm sig-proxy tty"""
_SHORT = "diPqta:c:e:h:l:m:p:u:v:w:"


def hint(args: Sequence[str]) -> str:
    """Return how to run the container with Compose, or "" if it is not meant to serve."""
    names = {word[2:].partition("=")[0] for word in args if word.startswith("--")}
    longs = [name if name in _SWITCHES.split() else f"{name}=" for name in names]
    try:
        flags, (image, *command) = getopt([arg.replace("$", "$$") for arg in args], _SHORT, longs)
    except (GetoptError, ValueError):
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
    for entry in (*_LISTS.split(), *_VALUES.split()):
        key = entry.rpartition(",")[2]
        if flag in entry.split(",") and (key != "network_mode" or value in ("host", "none")):
            given = True if flag in _SWITCHES.split() else value
            service[key] = [*service.get(key, ()), given] if entry in _LISTS.split() else given
            return True
    return flag in ("d", "detach")
