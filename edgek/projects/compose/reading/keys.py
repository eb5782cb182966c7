"""Every key of the Compose specification, with its form or with the reason why it is not used.

A form is a function that converts a value, a list of one form, a dict of the forms of its keys
("*" stands for any key), or one of the classes below. `scripts/compose-keys` writes the manual's
table from this one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from edgek.projects.compose.reading import forms
from edgek.projects.compose.reading.forms import (
    boolean,
    choice,
    integer,
    number,
    seconds,
    size,
    text,
)


class Short(NamedTuple):
    """A form that may also be written as a scalar."""

    expand: Callable[[str], Any]
    form: Any


class Pairs(NamedTuple):
    """A mapping that may also be written as a list."""

    form: Any
    split: Callable[[str], tuple[str, Any]] = forms.assignment


class Always(NamedTuple):
    """A key that has a default, or else is required."""

    form: Any
    default: Any = None


class Unused(NamedTuple):
    """A key that is warned of as having no effect, or is refused."""

    hint: str
    refused: bool = False


def _keys(table: dict[str, Any]) -> dict[str, Any]:
    """Expand a table whose keys list several names, separated by spaces, to one entry per name."""
    return {key: form for keys, form in table.items() for key in keys.split()}


def _refused(hint: str) -> Unused:
    """Return the form of a key that is refused with this hint."""
    return Unused(hint, refused=True)


def as_written(value: Any) -> Any:
    """Return the value unchanged. This is the form of a key that is checked later."""
    return value


BUILD = Unused("only `edgek compose` builds, so run `edgek compose build` first")
_MODELS = _refused("run the model's server as a service")
_LABELS = Unused("only a service's labels are read")
_SWARM = Unused("it is for Swarm")
_ADDRESSES = Unused("pods get their addresses from the cluster")
_SOURCE_ADDRESS = _refused("the host's routes choose the address that traffic leaves from")
_TEXTS = Short(lambda one: [one], [text])
_LIMITS = {"cpus": number, "memory": size}
_ULIMIT = {"soft": Always(integer), "hard": Always(integer)}
_NAMED = {"name": text, "external": forms.external, "labels": _LABELS}

_PORT = _keys(
    {
        "target": Always(forms.port),
        "published": forms.published,
        "host_ip": forms.address,
        "protocol": Always(forms.protocol, "tcp"),
        "mode": _SWARM,
        "name app_protocol": Unused("it only describes the port"),
    }
)
_MOUNT = {
    "type": Always(choice("bind", "volume", "tmpfs")),
    "source": text,
    "target": Always(forms.absolute),
    "read_only": boolean,
    "consistency": Unused("it is for Docker on a Mac"),
    "image": _refused("copy the files into a volume"),
    "bind": {
        "propagation": text,
        "create_host_path": boolean,
        "selinux": Unused("host paths are never relabelled"),
        "recursive": choice("enabled", "disabled", "writable", "readonly"),
    },
    "volume": {"nocopy": boolean, "subpath": text, "labels": _LABELS},
    "tmpfs": {"size": size, "mode": forms.mode},
}
_FILE = _keys({"source": Always(text), "target uid gid": text, "mode": forms.mode})
_ENV_FILE = {"path": Always(text), "required": boolean, "format": choice("raw")}
_CONDITION = choice("service_started", "service_healthy", "service_completed_successfully")
_DEPENDENCY = {
    "condition": Always(_CONDITION, "service_started"),
    "required": Always(boolean, True),
    "restart": Unused("a service keeps running when one that it depends on is updated"),
}
_ATTACHMENT = _keys(
    {
        "aliases": [text],
        "ipv4_address ipv6_address": text,
        "link_local_ips mac_address interface_name driver_opts priority gw_priority": Unused(
            "a pod has one interface"
        ),
    }
)
_DEPLOY = _keys(
    {
        "replicas": integer,
        "labels": Pairs(text),
        "resources": {
            "limits": {**_LIMITS, "pids": integer},
            "reservations": {**_LIMITS, "devices": as_written, "generic_resources": _SWARM},
        },
        "mode endpoint_mode rollback_config": _SWARM,
        "update_config": _keys(
            {
                "order": choice("stop-first", "start-first"),
                "parallelism delay failure_action monitor max_failure_ratio": _SWARM,
            }
        ),
        "placement": Unused("choose hosts in `x-edgek`"),
        "restart_policy": _keys(
            {
                "condition": text,
                "max_attempts": integer,
                "delay window": _SWARM,
            }
        ),
    }
)
_ENVIRONMENT = Pairs(lambda value: None if value is None else text(value))
_HOOK = {
    "command": Always(forms.words),
    "user": text,
    "working_dir": forms.absolute,
    "environment": _ENVIRONMENT,
    "privileged": Unused("a hook has the capabilities of its service, so use `cap_add`"),
}
_SERVICE = _keys(
    {
        "image container_name hostname user working_dir restart pull_policy stop_signal": text,
        "network_mode pid runtime domainname": text,
        "init privileged read_only stdin_open tty": boolean,
        "cap_add cap_drop security_opt group_add links profiles dns_opt": [text],
        "dns dns_search tmpfs": _TEXTS,
        "command entrypoint": forms.words,
        "scale pids_limit": integer,
        "cpus": number,
        "mem_limit mem_reservation shm_size": size,
        "stop_grace_period": seconds,
        "gpus x-edgek": as_written,
        "deploy": _DEPLOY,
        "environment": _ENVIRONMENT,
        "env_file": Short(lambda one: [one], [Short(lambda path: {"path": path}, _ENV_FILE)]),
        "labels sysctls": Pairs(text),
        "ports": [Short(forms.short_ports, _PORT)],
        "expose": [forms.exposed],
        "volumes": [Short(forms.short_volume, _MOUNT)],
        "secrets configs": [Short(lambda name: {"source": name}, _FILE)],
        "devices": [
            Short(
                forms.short_device,
                {
                    "source": Always(text),
                    "target": text,
                    "permissions": Always(text, "rwm"),
                },
            )
        ],
        "depends_on": Pairs(_DEPENDENCY),
        "networks": Pairs(_ATTACHMENT),
        "extra_hosts": Pairs(
            Short(_TEXTS.expand, [lambda a: text(a).strip("[]")]), forms.host_entry
        ),
        "ulimits": {"*": Short(lambda n: dict.fromkeys(_ULIMIT, n), _ULIMIT)},
        "healthcheck": _keys(
            {
                "test": forms.health_test,
                "retries": integer,
                "disable": boolean,
                "interval timeout start_period start_interval": seconds,
            }
        ),
        "build": BUILD,
        "logging": {
            "driver": text,
            "options": Unused("`edgek logs` shows the output, and the agent rotates it"),
        },
        "platform": Unused("each host pulls the image for its own processor"),
        "mac_address": _ADDRESSES,
        "ipc": Unused("to share memory, give each service the volume `/dev/shm:/dev/shm`"),
        "uts cgroup cgroup_parent userns_mode isolation": Unused("a pod has its own namespaces"),
        "cpu_count cpu_percent cpu_shares cpu_quota cpu_period cpu_rt_period cpu_rt_runtime cpuset "
        "mem_swappiness memswap_limit oom_kill_disable oom_score_adj "
        "blkio_config storage_opt": Unused("limit a service with `cpus` and `mem_limit`"),
        "device_cgroup_rules": Unused("list each device in `devices`"),
        "annotations attach develop pull_refresh_after": Unused("it is for Docker's own tools"),
        "extends": Short(lambda name: {"service": name}, {"service": Always(text), "file": text}),
        "models": _MODELS,
        "volumes_from": [forms.volumes_from],
        "label_file": _refused("write the labels in `labels`"),
        "external_links": _refused("give both projects the same external network"),
        "post_start pre_stop": [_HOOK],
        "pre_start": _refused("make it a service that this one waits for in `depends_on`"),
        "provider credential_spec use_api_socket": _refused("it needs Docker; remove it"),
    }
)
_SOURCE = {
    **_NAMED,
    **_keys(
        {
            "file environment content": text,
            "driver driver_opts template_driver": _refused("give the content in `file`"),
        }
    ),
}
_NETWORK = {
    **_NAMED,
    **_keys(
        {
            "driver": text,
            "internal": boolean,
            "attachable": _SWARM,
            "ipam enable_ipv4 enable_ipv6": _ADDRESSES,
            "driver_opts": {
                "com.docker.network.bridge.host_binding_ipv4": _refused(
                    "write the address in each port"
                ),
                "com.docker.network.bridge.enable_icc": text,
                "com.docker.network.bridge.enable_ip_masquerade": text,
                "encrypted": text,
                "com.docker.network.host_ipv4": _SOURCE_ADDRESS,
                "com.docker.network.host_ipv6": _SOURCE_ADDRESS,
                "*": Unused("there is no bridge to set up"),
            },
        }
    ),
}
_INCLUDE = {"path": Always(_TEXTS), "env_file": _TEXTS, "project_directory": text}
PROJECT = _keys(
    {
        "name": text,
        "x-edgek": as_written,
        "services": {"*": _SERVICE},
        "volumes": {"*": {**_NAMED, "driver": text, "driver_opts": {"*": text}}},
        "networks": {"*": _NETWORK},
        "secrets configs": {"*": _SOURCE},
        "version": Unused("it is obsolete, so remove it"),
        "include": [Short(lambda path: {"path": path}, _INCLUDE)],
        "models": _MODELS,
    }
)
