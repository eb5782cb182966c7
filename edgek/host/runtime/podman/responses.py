"""Converts Podman's JSON responses to edgek's types.

Malformed input raises KeyError, TypeError, ValueError or AttributeError, which the client turns
into RuntimeUnavailable.

Source: libpod's REST API in Podman 4.3.1.
"""

from __future__ import annotations

import json
import re
import signal
from datetime import datetime
from pathlib import Path
from typing import Any

from edgek.errors import RuntimeUnavailable
from edgek.host.runtime import image_names
from edgek.host.runtime.interface import TEMPORARY, Contents, Info, Listed
from edgek.host.runtime.model import Image, Phase, StoredImage
from edgek.util.classes import frozen
from edgek.util.humanize import abridged

MESSAGE_CHARS_MAX = 800  # of an error message from Podman


@frozen
class StoragePaths:
    """Where this Podman keeps a container's small files."""

    run_root: Path
    graph_root: Path
    driver: str

    def run(self, id: str, name: str) -> Path:
        return self.run_root / f"{self.driver}-containers" / id / "userdata" / name

    def oom(self, id: str) -> Path:
        """conmon makes this file when the kernel killed the container for its memory."""
        return self.graph_root / f"{self.driver}-containers" / id / "userdata" / "oom"


def info(found: Any) -> tuple[Info, StoragePaths]:
    host, store = found["host"], found["store"]
    info = Info(
        version=str(found["version"]["Version"]),
        controllers=frozenset(host.get("cgroupControllers") or ()),
        is_cgroup_v2=host.get("cgroupVersion") == "v2",
        makes_cgroups=(host.get("cgroupManager"), host.get("cgroupVersion")) == ("systemd", "v2"),
        rootless=bool(host["security"]["rootless"]),
        oci_runtime=Path((host.get("ociRuntime") or {}).get("name", "")).name,
        storage=(str(store["graphRoot"]), str(store["runRoot"])),
        bundles=f"{store['graphRoot']}/{store['graphDriverName']}-containers",
    )
    driver = str(store["graphDriverName"])
    return info, StoragePaths(Path(store["runRoot"]), Path(store["graphRoot"]), driver)


def listed(c: Any) -> Listed:
    labels = c.get("Labels") or {}
    state = c.get("State", "")
    running = state in ("running", "paused", "stopping")
    phase = Phase.RUNNING if running else Phase.CREATED
    if state in ("exited", "stopped", "removing"):
        phase = Phase.CREATED if _ended_with_host(c) else Phase.EXITED
    return Listed(
        id=str(c["Id"]),
        sandbox=str(c.get("Pod", "")),
        labels=labels,
        infra=bool(c.get("IsInfra")),
        phase=phase,
        pid=int(c.get("Pid") or 0) if running else 0,
        image=str(c.get("Image", "")),
        image_id=str(c.get("ImageID", "")),
        started_at=max(0.0, float(c.get("StartedAt") or 0)),
        finished_at=max(0.0, float(c.get("ExitedAt") or 0)),
        exit_code=int(c.get("ExitCode") or 0),
    )


def _ended_with_host(c: Any) -> bool:
    """Podman 4.3 calls a container "created" that was running before a boot. Podman 5 calls it
    "exited" with the code 0, as if it had succeeded, but has no record of that exit."""
    started_at, finished_at = c.get("StartedAt") or 0, c.get("ExitedAt") or 0
    is_recorded = c.get("Exited", True) or finished_at > started_at
    return c["State"] == "exited" and started_at > 0 and not is_recorded


def lacks_runtime(error: str) -> bool:
    """Return whether an error says that the OCI runtime of an existing container is gone."""
    return re.search(r"runtime \S+ is missing", error) is not None


def may_lack_runc(error: str) -> bool:
    """Return whether Podman or conmon may have failed because runc is not where it was."""
    return re.search("conmon failed|/runc: no such file", error) is not None


def lacks_storage(error: str, id: str) -> bool:
    """Return whether an error says that Podman's store no longer has this container's files.

    Podman syncs its database but not the store. So after a power cut, a new container may lack its
    layer, its record, or the folder for its `config.json` and its /dev/shm."""
    unknown = "layer not known|container not known|no such container"
    no_record = f"(mounting storage for|from store).*: ({unknown})"
    no_folder = rf'/{id}/userdata/(config\.json|shm)"?: no such file'
    return re.search(f"{no_record}|{no_folder}", error) is not None


def uid(archive: bytes, user: str) -> int | None:
    """Find a user's id in a tar archive of /etc/passwd."""
    import io
    import tarfile  # It is rarely needed.

    try:
        with tarfile.open(fileobj=io.BytesIO(archive), mode="r:") as tar:
            file = next((tar.extractfile(member) for member in tar if member.isfile()), None)
            lines = file.read().splitlines() if file is not None else []
    except tarfile.TarError:
        return None
    rows = (line.split(b":") for line in lines)
    found = (row[2] for row in rows if len(row) > 2 and row[0] == user.encode())
    return next((int(number) for number in found if number.isdigit() and len(number) <= 10), None)


def states(found: Any) -> dict[str, str]:
    return {str(c["Id"]): str(c["State"]) for c in found}


def layer(found: Any) -> Path | None:
    if found is None:
        return None
    place = ((found.get("GraphDriver") or {}).get("Data") or {}).get("UpperDir")
    return Path(place) if place else None


def image(found: Any) -> Image | None:
    if found is None:
        return None  # Podman said that it has none
    config = found.get("Config") or {}
    stop, user = str(config.get("StopSignal") or ""), str(config.get("User") or "")
    size, architecture = int(found.get("Size") or 0), str(found.get("Architecture") or "")
    env = dict(str(line).partition("=")[::2] for line in config.get("Env") or ())
    gpus = env.get("NVIDIA_VISIBLE_DEVICES", "")
    volumes = tuple(config.get("Volumes") or ())
    id, health = str(found["Id"]), _health(found)
    exposed = (str(port).removesuffix("/tcp") for port in config.get("ExposedPorts") or ())
    ports = tuple(int(port) for port in exposed if port.isdecimal() and len(port) <= 5)
    return Image(id, stop_signal(stop), size, user, architecture, gpus, volumes, health, ports)


def _health(found: Any) -> str | None:
    """Podman shows the check only in Docker's format. In OCI's, the history tells of it."""
    if check := found.get("Healthcheck"):
        return json.dumps(check)
    steps = [str(step.get("created_by") or "") for step in found.get("History") or ()]
    may_have = not any(steps) or any("HEALTHCHECK" in step for step in steps)
    return None if may_have and ".oci." in str(found.get("ManifestType")) else ""


def contents(found: Any) -> Contents | None:
    if found is None:
        return None
    names, layers = found.get("RepoTags") or (), (found.get("RootFS") or {}).get("Layers") or ()
    size, manifest_type = int(found.get("Size") or 0), str(found.get("ManifestType") or "")
    return Contents(str(found["Id"]), tuple(names), size, manifest_type, tuple(layers))


def repo_digests(found: Any) -> tuple[str, ...]:
    """Return the digests of a listed or inspected image, as "repository@sha256:...".

    A copy from a peer is stored under a manifest that edgek has made. Podman lists its digest under
    every repository, although none has it, so it is returned as "@sha256:..."."""
    names = [str(name) for name in found.get("RepoDigests") or ()]
    history = found.get("NamesHistory") or found.get("History") or ("",)  # the newest first
    if str(history[-1]).endswith(TEMPORARY):
        own = f"@{found['Digest']}"
        return (*(name for name in names if not name.endswith(own)), own)
    return tuple(names)


def stored(found: Any) -> StoredImage:
    names = found.get("Names") or found.get("RepoTags") or ()
    return StoredImage(
        id=str(found["Id"]),
        names=tuple(str(name) for name in names),
        size=int(found.get("Size") or 0),
        read_only=bool(found.get("ReadOnly")),
        digests=repo_digests(found),
        created=max(0, int(found.get("Created") or 0)),
        version=image_names.version([found.get("Labels")]),
    )


def anonymous_volumes(found: Any) -> list[Path]:
    return [Path(each["Mountpoint"]).parent for each in found or () if each.get("Anonymous")]


def stop_signal(text: str) -> int:
    """A STOPSIGNAL ("SIGQUIT", "QUIT", "3", "RTMIN+3") as a number; SIGTERM when unknown."""
    if text.isdigit():
        number = int(text)
        return number if 0 < number < signal.NSIG else int(signal.SIGTERM)
    name, sign, offset = text.partition("+" if "+" in text else "-")
    known = getattr(signal, name if name.startswith("SIG") else f"SIG{name}", None)
    if not isinstance(known, signal.Signals):
        return int(signal.SIGTERM)
    return int(known) + (int(sign + offset) if offset.isdigit() else 0)


def refusal(status: int, body: bytes) -> str:
    """Return Podman's error message, or the first line of a body that is not JSON."""
    try:
        found = json.loads(body)
        text = str(found.get("message") or found.get("cause") or "")
    except ValueError, AttributeError:
        text = body[:200].decode(errors="replace").strip().partition("\n")[0]
    return abridged(text or f"HTTP {status}", MESSAGE_CHARS_MAX)


def parse(body: bytes) -> Any:
    try:
        return json.loads(body)
    except ValueError as error:
        raise RuntimeUnavailable(f"the response is not JSON: {body[:60]!r}") from error


def epoch(text: Any) -> float:
    """Convert RFC 3339 to Unix time. Return 0.0 for Go's zero time and for invalid text."""
    try:
        moment = datetime.fromisoformat(str(text)[:19] + "+00:00")
    except ValueError:
        return 0.0
    return max(0.0, moment.timestamp()) if moment.year > 1 else 0.0
