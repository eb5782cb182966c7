"""Describes a container with the keys and words of `docker compose ps`. Pure."""

from __future__ import annotations

import json
from datetime import datetime

from edgek.api.document import Doc
from edgek.cli.compose.services import Container
from edgek.util.humanize import counted

SHORT_ID = 12
LASTING_ID = 7  # So many digits of an ID are the same for all containers of a service.
_COMMAND_CHARS = 20
_HEALTHY = "edgek.dev/Healthy"  # as in `api/kinds/pod.py`
_HEALTHCHECK = "edgek.dev/healthcheck"  # as in `api/podspec/options.py`
_NETWORK = "network.edgek.dev/"  # as in `api/kinds/service.py`
_USUAL_WAITS = ("ContainerCreating", "WaitingForClient")  # as in `api/kinds/pod_state.py`
_UNITS_S = {"month": 30 * 86400, "week": 7 * 86400, "day": 86400, "hour": 3600, "minute": 60}


def row(container: Container, project: str, now: float, *, whole: bool = False) -> Doc:
    """Return a container's fields. Unless `whole`, the ID and the command are shortened."""
    meta = container.pod["metadata"]
    created = datetime.fromisoformat(meta["creationTimestamp"]).astimezone()
    command = command_of(container)
    if len(command) > _COMMAND_CHARS and not whole:
        command = command[: _COMMAND_CHARS - 1] + "…"
    is_running = container.state == "running"
    ports = publishers(container) if is_running else []
    networks = [key.removeprefix(_NETWORK) for key in meta["labels"] if key.startswith(_NETWORK)]
    claims = _claims(container)
    labels = {"project": project, "service": container.service}
    return {
        "Command": json.dumps(command, ensure_ascii=False),
        "CreatedAt": f"{created:%Y-%m-%d %H:%M:%S %z %Z}",
        "ExitCode": 0 if is_running else container.last_exit.get("exitCode", 0),
        "Health": _health(container),
        "ID": identity(container) if whole else identity(container)[:SHORT_ID],
        "Image": image_name(container),
        "Labels": ",".join(f"com.docker.compose.{key}={value}" for key, value in labels.items()),
        "LocalVolumes": str(len(claims)),
        "Mounts": ",".join(claims),
        "Name": container.name,
        "Names": container.name,
        "Networks": ",".join(networks),
        "Ports": ", ".join(f"{address(p)}->{p['TargetPort']}/{p['Protocol']}" for p in ports),
        "Project": project,
        "Publishers": ports,
        "RunningFor": f"{_age(meta['creationTimestamp'], now)} ago",
        "Service": container.service,
        "Size": "0B",  # Compose does not measure it either.
        "State": container.state,
        "Status": _status(container, now),
    }


def command_of(container: Container) -> str:
    """Return the entrypoint and the command as far as the file has them."""
    return " ".join([*container.spec.get("command", ()), *container.spec.get("args", ())])


def identity(container: Container) -> str:
    """Return an ID that lasts as long as the pod. Podman's ID changes with the container."""
    import hashlib

    meta = container.pod["metadata"]
    of_service, of_pod = (
        hashlib.sha256(f"{owner}/{container.container}".encode()).hexdigest()
        for owner in (meta.get("namespace"), meta["uid"])
    )
    return of_service[:LASTING_ID] + of_pod[LASTING_ID:]


def image_name(container: Container) -> str:
    """Return the container's image without the digest that it is kept at."""
    return str(container.spec["image"].partition("@")[0])


def publishers(container: Container) -> list[Doc]:
    """Return the container's published ports."""
    return [
        {
            "URL": port.get("hostIP") or "0.0.0.0",
            "TargetPort": port["containerPort"],
            "PublishedPort": port["hostPort"],
            "Protocol": port.get("protocol", "TCP").lower(),
        }
        for port in container.spec.get("ports", ())
        if port.get("hostPort")
    ]


def address(publisher: Doc) -> str:
    """Return HOST:PORT of a published port."""
    host = f"[{publisher['URL']}]" if ":" in publisher["URL"] else publisher["URL"]
    return f"{host}:{publisher['PublishedPort']}"


def _claims(container: Container) -> list[str]:
    """Return the names of the claims that the container mounts."""
    mounted = {mount["name"] for mount in container.spec.get("volumeMounts", ())}
    return [
        volume["persistentVolumeClaim"]["claimName"]
        for volume in container.pod["spec"].get("volumes", ())
        if volume["name"] in mounted and "persistentVolumeClaim" in volume
    ]


def _status(container: Container, now: float) -> str:
    """Return a text such as "Up 2 hours (healthy)" or "Exited (1) 5 seconds ago"."""
    state = container.status.get("state", {})
    if container.is_out_of_date:
        return f"Unknown (host {container.pod['spec']['nodeName']} is unreachable)"
    if container.state == "running":
        up = f"Up {_age(state['running'].get('startedAt'), now)}"
        health = _health(container).replace("starting", "health: starting")
        return f"{up} ({health})" if health else up
    if container.state == "created":
        reason = state.get("waiting", {}).get("reason", "ContainerCreating")
        return "Created" if reason in _USUAL_WAITS else f"Created ({reason})"
    end = container.last_exit
    if not end:
        return "Exited (stopped)"
    return f"{container.state.title()} ({end['exitCode']}) {_age(end.get('finishedAt'), now)} ago"


def may_pass_image_check(container: Container) -> bool:
    """Return whether it is ready, and its file neither replaces nor disables the image's check."""
    entries = container.pod["metadata"].get("annotations", {}).get(_HEALTHCHECK, "").split(",")
    is_allowed = any(entry.startswith(f"{container.container}=") for entry in entries)
    return (
        is_allowed
        and bool(container.status.get("ready"))
        and "readinessProbe" not in container.spec
    )


def _health(container: Container) -> str:
    """Return healthy, unhealthy or starting, or "" if the container is not known to be checked."""
    if container.state != "running":
        return ""
    if container.status.get("ready"):
        return "healthy" if container.has_image_check or "readinessProbe" in container.spec else ""
    conditions = {it["type"]: it["status"] for it in container.pod["status"].get("conditions", ())}
    return "unhealthy" if conditions.get(_HEALTHY) == "False" else "starting"


def _age(stamp: str | None, now: float) -> str:
    """Return the time since a timestamp in words, such as "5 minutes"."""
    seconds = now - datetime.fromisoformat(stamp).timestamp() if stamp else 0.0
    for unit, length_s in _UNITS_S.items():
        if seconds >= 2 * length_s:
            return counted(int(seconds // length_s), unit)
    return counted(int(seconds), "second") if seconds >= 1 else "Less than a second"
