"""Translates what a Compose service says about its process: command, variables, rights, limits."""

from __future__ import annotations

import json
import math
import re
from signal import Signals
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.api.podspec import hooks, options
from edgek.api.podspec.validation_security import capability
from edgek.host.mounts.variables.expansion import literal
from edgek.projects.compose.draft import Draft, Node, Unit
from edgek.projects.compose.reading.variables import SECRET_NAME, SECRET_VALUE

_SIGNALS = {str(signal.value): signal.name for signal in Signals}
_PULL = {"always": "Always", "never": "Never"}
_FILE_DRIVERS = ("json-file", "local", "k8s-file", "db")  # The last are Podman's and Synology's.
_UNCONFINED = "remove it if the service may run without the profile"
_NEVER = 1_000_000  # Failures of a startup probe before a restart, which Compose never makes.


class _ResourceKeys(NamedTuple):
    """The keys with which a Compose service limits or reserves one resource."""

    in_deploy: str  # under `limits` and `reservations` of `deploy.resources`
    old_limit: str
    old_reservation: str = ""


_RESOURCES = {
    "cpu": _ResourceKeys("cpus", "cpus"),
    "memory": _ResourceKeys("memory", "mem_limit", "mem_reservation"),
    "pids": _ResourceKeys("pids", "pids_limit"),
}


def describe(draft: Draft, unit: Unit) -> None:
    """Fill in a service's container: its image, command, variables, probes, rights and limits."""
    service = unit.node
    container = unit.container
    draft.put(container, "image", service["image"])
    # The default for `latest` is Always, with which any restart could upgrade a database.
    container["imagePullPolicy"] = _PULL.get(service["pull_policy"].value, "IfNotPresent")
    entrypoint, command = service["entrypoint"], service["command"]
    if entrypoint.value == []:
        if not command:
            draft.refuse(entrypoint, "an empty entrypoint needs a command", "add `command`")
        entrypoint, command = command, entrypoint
    for field, words in (("command", entrypoint), ("args", command)):
        draft.put(container, field, words, _arguments(draft, unit, field, words))
    for field, key in (("workingDir", "working_dir"), ("stdin", "stdin_open"), ("tty", "tty")):
        draft.put(container, field, service[key])
    for step in (
        _set_stopping,
        _set_environment,
        _set_hooks,
        _set_probes,
        _set_user,
        _set_security_context,
        _set_process_options,
        _set_logging,
        _set_resources,
        _set_gpus,
    ):
        step(draft, unit)
    if unit.hidden:
        name = f"{unit.name}-env"
        at = service["environment"]
        unit.contents.append(draft.add("v1", "Secret", name, at, unit.name, stringData=unit.hidden))


def _set_stopping(draft: Draft, unit: Unit) -> None:
    """Set the container's stop signal, and raise the pod's grace period to the service's."""
    if signal := unit.node["stop_signal"]:
        name = _SIGNALS.get(signal.value, "SIG" + signal.value.upper().removeprefix("SIG"))
        draft.put(unit.container, "lifecycle", signal, {"stopSignal": name})
    grace = unit.node["stop_grace_period"].value
    grace = max(unit.pod.get("terminationGracePeriodSeconds", 0), 10 if grace is None else grace)
    unit.pod["terminationGracePeriodSeconds"] = math.ceil(grace)


def _arguments(draft: Draft, unit: Unit, field: str, at: Node) -> list[str]:
    """Return the words of a command, escaped for the container's `command` or `args`.

    A word with a password is read from the Secret when the container starts."""
    words = at.value or ()
    passwords = [password.value for password in draft.passwords_in(at)]
    # Spaces or quotes can spread a password over several words. Then every word is hidden.
    is_split = not all(any(password in word for word in words) for password in passwords)
    arguments = []
    for index, word in enumerate(words):
        if is_split or any(password in word for password in passwords):
            variable = _add_secret_variable(draft, unit, f"EDGEK_{field.upper()}_{index}", at, word)
            arguments.append(f"$({variable})")
        else:
            arguments.append(literal(word))
    return arguments


def _add_secret_variable(draft: Draft, unit: Unit, key: str, at: Node, value: str) -> str:
    """Give the container a variable whose value is in the service's Secret. Return its name."""
    unit.hidden[key] = value
    draft.mark(unit.hidden, key, at)
    source = {"secretKeyRef": {"name": f"{unit.name}-env", "key": key}}
    draft.append(unit.container, "env", at, {"name": key, "valueFrom": source})
    return key


def _set_environment(draft: Draft, unit: Unit) -> None:
    """Set the container's variables. Those that may be secret go into the service's Secret."""
    of_files = set(unit.node["env_file"].value or ())
    for key, at in unit.node["environment"].items():
        if at and (key in of_files or _may_be_secret(draft, key, at)):
            _add_secret_variable(draft, unit, key, at, at.value)
        else:
            draft.append(unit.container, "env", at, {"name": key, "value": literal(at.value)})


def _may_be_secret(draft: Draft, key: str, at: Node) -> bool:
    """Return whether a variable's name or value suggests a password."""
    return bool(SECRET_NAME.search(key) or SECRET_VALUE.search(at.value) or draft.passwords_in(at))


def _set_hooks(draft: Draft, unit: Unit) -> None:
    """Translate `post_start` and `pre_stop`. More than one plain command takes an annotation."""
    for key, hook in (("post_start", hooks.POST_START), ("pre_stop", hooks.PRE_STOP)):
        at = unit.node[key]
        if not at:
            continue
        steps = [_hook_step(draft, unit, f"{key}_{n}", step) for n, step in enumerate(at.each())]
        handler = {"exec": {"command": steps[0]["command"]}}
        draft.put(unit.container.setdefault("lifecycle", {}), hook, at, handler)
        if steps != [{"command": at.value[0]["command"]}]:
            metadata = unit.workload["spec"]["template"]["metadata"]
            annotations = metadata.setdefault("annotations", {})
            of_pod = json.loads(annotations.get(hooks.HOOKS, "{}"))
            of_pod[f"{unit.name}/{hook}"] = steps
            draft.put(annotations, hooks.HOOKS, at, json.dumps(of_pod))


def _hook_step(draft: Draft, unit: Unit, name: str, at: Node) -> Doc:
    """Return one command of a hook for the annotation. Its passwords go into the Secret."""
    if not at["command"]:
        draft.refuse(at, "expected a command")
    step: Doc = {"command": _arguments(draft, unit, name, at["command"])}
    draft.put(step, "user", at["user"])
    draft.put(step, "workingDir", at["working_dir"])
    for index, (key, given) in enumerate(at["environment"].items()):
        if given and _may_be_secret(draft, key, given):
            variable = f"EDGEK_{name.upper()}_ENV_{index}"
            _add_secret_variable(draft, unit, variable, given, given.value)
            step.setdefault("env", []).append(f"{key}=$({variable})")
        elif given.value is not None:
            step.setdefault("env", []).append(literal(f"{key}={given.value}"))
    return step


def check_of(service: Node) -> list[str]:
    """Return the command of the service's health check, if it has one."""
    form, *words = service["healthcheck"]["test"].value or ["NONE"]
    if form == "NONE" or service["healthcheck"]["disable"]:
        return []
    return words if form == "CMD" else ["/bin/sh", "-c", " ".join(words)]


def _set_probes(draft: Draft, unit: Unit) -> None:
    """Translate `healthcheck` into a readiness probe, and `start_period` into a startup probe."""
    check = unit.node["healthcheck"]
    command = [literal(word) for word in check_of(unit.node)]
    if not command:
        return
    test = check["test"]
    if draft.passwords_in(test) and test.value[0] == "CMD":  # Its image may have no shell.
        words = Node(check_of(unit.node), test.place, test.path)
        command = _arguments(draft, unit, "healthcheck", words)
        unit.annotate(options.PROBE_VARIABLES, unit.name)
    elif draft.passwords_in(test):
        name = _add_secret_variable(draft, unit, "EDGEK_HEALTHCHECK", test, check_of(unit.node)[-1])
        command[-1] = f'eval "${name}"'
    probe: Doc = {
        "exec": {"command": command},
        "periodSeconds": math.ceil(check["interval"].value or 30),
        "timeoutSeconds": math.ceil(check["timeout"].value or 30),
        "failureThreshold": check["retries"].value or 3,
    }
    draft.put(unit.container, "readinessProbe", check, probe)
    early = math.ceil(check["start_interval"].value or 5)
    if check["start_period"] and early < probe["periodSeconds"]:
        faster = {
            "exec": {"command": [*command]},
            "periodSeconds": early,
            "failureThreshold": _NEVER,
        }
        draft.put(unit.container, "startupProbe", check, probe | faster)


def _set_user(draft: Draft, unit: Unit) -> None:
    """Translate `user` and `group_add` into the user and groups that the container runs as."""
    user = unit.node["user"]
    ids = [part for part in (user.value or "").split(":") if part]
    if user.value and user.value.startswith(":"):
        ids.insert(0, "0")
    if len(ids) > 2 or not all(map(_is_number, ids)):
        unit.annotate(options.USERS, f"{unit.name}={':'.join(ids)}")
    else:
        context = dict(zip(("runAsUser", "runAsGroup"), map(int, ids), strict=False))
        draft.put(unit.container, "securityContext", user, context)
    for group in unit.node["group_add"].each():
        if _is_number(group.value):
            groups = unit.pod.setdefault("securityContext", {}).setdefault("supplementalGroups", [])
            groups.append(int(group.value))
        else:
            hint = "write its number; a granted device needs no group"
            draft.warn(group, "a group's name has no effect", hint)


def _is_number(text: str) -> bool:
    """Return whether the text consists of one to ten decimal digits."""
    return re.fullmatch(r"[0-9]{1,10}", text) is not None


def _set_security_context(draft: Draft, unit: Unit) -> None:
    """Translate `cap_add`, `cap_drop`, `privileged`, `read_only` and `security_opt`."""
    service = unit.node
    context = unit.container.get("securityContext", {})
    capabilities: Doc = {}
    for key in ("add", "drop"):
        names = service[f"cap_{key}"]
        draft.put(capabilities, key, names, [capability(name) for name in names.value or ()])
    draft.put(context, "capabilities", service, capabilities)
    draft.put(context, "privileged", service["privileged"])
    draft.put(context, "readOnlyRootFilesystem", service["read_only"])
    for option in service["security_opt"].each():
        match re.split("[:=]", option.value, maxsplit=1):
            case ["no-new-privileges", "false"] | ["apparmor", "unconfined"]:
                pass
            case ["no-new-privileges", *_]:
                if service["privileged"] or "SYS_ADMIN" in capabilities.get("add", ()):
                    draft.warn(option, "it has no effect beside `privileged` or SYS_ADMIN")
                else:
                    context["allowPrivilegeEscalation"] = False
            case ["seccomp", "unconfined"]:
                context["seccompProfile"] = {"type": "Unconfined"}
            case ["seccomp", _]:
                hint = "run `edgek convert` and set a seccompProfile; see `edgek help containers`"
                draft.refuse(option, "a seccomp profile must be installed on the hosts", hint)
            case ["apparmor", profile] if profile != "docker-default":
                draft.refuse(option, "a rootless container has no AppArmor profile", _UNCONFINED)
            case ["mask", _]:
                draft.refuse(option, "no path can be masked", "mount a `tmpfs` over it")
            case _:
                draft.warn(option, "it has no effect in a rootless container")
    draft.put(unit.container, "securityContext", service, context)


def _set_process_options(draft: Draft, unit: Unit) -> None:
    """Translate the service's `pid`, `init`, `ulimits` and `sysctls`."""
    service = unit.node
    if service["pid"].value == "host":
        draft.put(unit.pod, "hostPID", service["pid"], True)
    elif service["pid"]:
        draft.refuse(service["pid"], "only the host's processes can be shared", "remove it")
    if service["init"]:
        unit.annotate(options.INIT, unit.name)
    for name, limit in service["ulimits"].items():
        unit.annotate(
            options.ULIMITS, f"{unit.name}:{name}={limit['soft'].value}:{limit['hard'].value}"
        )
    for name, at in service["sysctls"].items():
        entry = {"name": name, "value": at.value}
        draft.append(unit.pod.setdefault("securityContext", {}), "sysctls", at, entry)


def _set_logging(draft: Draft, unit: Unit) -> None:
    """Translate the driver `none`. Refuse those that send the output to a server."""
    driver = unit.node["logging"]["driver"]
    if driver.value == "none":
        unit.annotate(options.NO_LOG, unit.name)
    elif driver.value == "journald":  # As in Docker, the output stays on the host.
        draft.warn(driver, "the output does not reach the journal", "read it with `edgek logs`")
    elif driver and driver.value not in _FILE_DRIVERS:
        hint = "remove it, and see `edgek help monitoring` for a program that ships the logs"
        draft.refuse(driver, "the output would not be sent there", hint)


def _set_resources(draft: Draft, unit: Unit) -> None:
    """Set the container's limits and requests for CPU, memory and processes.

    A limit reserves nothing in Compose, but in Kubernetes it is the default of the request."""
    stated = unit.node["deploy"]["resources"]
    for name, keys in _RESOURCES.items():
        limit = stated["limits"][keys.in_deploy] or unit.node[keys.old_limit]
        request = stated["reservations"][keys.in_deploy] or unit.node[keys.old_reservation]
        for field, at in (("limits", limit), ("requests", request)):
            if at and at.value > 0:
                amounts = unit.container.setdefault("resources", {})
                draft.put(amounts.setdefault(field, {}), name, at, quantity(at.value, name))
                amounts.setdefault("requests", {}).setdefault(name, "0")


def quantity(amount: float, of: str = "memory") -> str:
    """Return an amount of a resource as a Kubernetes quantity, such as "500m" or "2Gi"."""
    if of == "cpu":
        return f"{max(round(amount * 1000), 1)}m"
    units = (("Gi", 1 << 30), ("Mi", 1 << 20), ("", 1))
    return next(f"{int(amount) // size}{unit}" for unit, size in units if int(amount) % size == 0)


def _set_gpus(draft: Draft, unit: Unit) -> None:
    """Translate `runtime` and requests for GPUs into a runtime class and NVIDIA_VISIBLE_DEVICES.

    As in Docker, the GPUs are shared with other containers, so no limit asks for them."""
    service = unit.node
    asked = service["gpus"] or service["deploy"]["resources"]["reservations"]["devices"]
    if asked or service["runtime"].value not in (None, "runc", "crun"):
        name = "nvidia" if asked else None
        draft.put(unit.pod, "runtimeClassName", asked or service["runtime"], name)
    visible: list[str] = []
    devices = asked.each() if isinstance(asked.value, list) else ()
    for device in devices:
        if device["driver"].value not in (None, "nvidia"):
            draft.refuse(
                device, "only the driver nvidia is known", "list the device under `devices`"
            )
        count = str(device["count"].value)
        ids = device["device_ids"].value
        first = range(min(int(count), 64)) if _is_number(count) else ()
        visible += map(str, ids if isinstance(ids, list) else first)
    if asked and service["environment"]["NVIDIA_VISIBLE_DEVICES"].value is None:
        entry = {"name": "NVIDIA_VISIBLE_DEVICES", "value": ",".join(visible) or "all"}
        draft.append(unit.container, "env", asked, entry)
