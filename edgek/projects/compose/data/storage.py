"""Translates the mounts of a Compose service: volumes, bind mounts, secrets, configs, devices."""

from __future__ import annotations

import base64
import posixpath
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, NamedTuple

from edgek.api.document import Doc
from edgek.api.kinds.persistentvolumeclaim import ANY_SIZE
from edgek.api.machinery.data import DATA_BYTES_MAX
from edgek.api.podspec import options
from edgek.projects.compose.data import volume_names
from edgek.projects.compose.draft import Draft, Node, Unit, dns_name
from edgek.projects.compose.services import socket_tools
from edgek.projects.compose.services.containers import quantity

CLAIM_SIZE = "1Gi"
FILES_MAX = 500  # Entries of a folder that becomes a ConfigMap.
_SOCKET = re.compile(r"(docker|podman|containerd)\.sock$")
_SECRET_FILE = re.compile(
    r"(?i)\.(env|key|pem|p12|pfx)$|(^|/)\.env\.|secret|passw|token|credential|id_(rsa|e)"
)
_DATABASE = re.compile(r"/(var/lib/(postgresql|mysql)|data/db)(/|$)")
_NOT_CONTENT = (".git", ".gitkeep", ".gitignore", ".keep")


class BindClaim(NamedTuple):
    """The claim that is mounted instead of a bind mount's folder."""

    name: str
    origin: str  # what the name is made from
    sub_path: str


def bind_claim(path: str) -> BindClaim:
    """Return the `bind-` claim for a path.

    All paths below one folder share its claim, so that adding a mount never hides data."""
    top, sub_path = re.findall(r"(?s)^((?:\.\./)*[^/]+|/.*)/?(.*)", path)[0]
    return BindClaim(dns_name(f"bind/{top}"), f"bind/{top}", sub_path)


def host_volume_name(path: str) -> str:
    """Return the name of the pod's volume for a host path, as the Compose file writes it."""
    return dns_name(path if path.strip("./") else "host")


def holds(top: str, path: str) -> bool:
    """Return whether `path` is `top` or lies below it."""
    if top == ".":
        return path.partition("/")[0] not in ("", "..")
    return f"{path}/".startswith(f"{top}/")


def has_files(draft: Draft, path: str) -> bool:
    """Return whether the source has a file at or below a relative path, or cannot tell."""
    tree = draft.site.tree
    paths = [_in_tree(draft, path)]
    with suppress(OSError):
        for place in paths:
            names = tree.names(place)
            if names is None:
                return len(paths) > 1 or tree.read(place) is not None
            paths += [posixpath.join(place, name) for name in names if name not in _NOT_CONTENT]
            if len(paths) > FILES_MAX:
                return True
        return False
    return True


def mount(draft: Draft, unit: Unit) -> None:
    """Add all volumes and mounts of a service to its pod."""
    service = unit.node
    for at in service["volumes"].each():
        found = {"bind": _bind, "volume": _volume, "tmpfs": _tmpfs}[at["type"].value]
        name, source, part = found(draft, unit, at)
        name = add_mount(draft, unit, at, name, source, at["target"].value, part)
        if "hostPath" in source and _must_exist(at):
            unit.annotate(options.EXISTING_PATHS, name)
        if "nfs" not in source and "ro" in _mount_options(draft, at):
            unit.container["volumeMounts"][-1]["readOnly"] = True
        if claimed := source.get("persistentVolumeClaim"):
            unit.claims.append(claimed["claimName"])
            if at["type"].value == "volume" and not part and not at["volume"]["nocopy"]:
                unit.annotate(options.FILL_VOLUMES, name)
        elif "hostPath" in source and not options.ON_EVERY_HOST.match(source["hostPath"]["path"]):
            unit.host_data = at
            if not draft.site.host.keeps_owners(source["hostPath"]["path"]):
                _check_owner(draft, unit, at)
    for at in service["tmpfs"].each():
        target, _, flags = at.value.partition(":")
        add_mount(draft, unit, at, dns_name(f"{unit.name}{target}"), _memory(flags), target)
        if "ro" in flags.split(","):
            unit.container["volumeMounts"][-1]["readOnly"] = True
    if size := service["shm_size"]:
        add_mount(draft, unit, size, f"{unit.name}-shm", _memory(f"size={size.value}"), "/dev/shm")
    for at in service["devices"].each():
        path = at["source"].value
        target = at["target"].value or at["source"].value
        if not {"r", "w"} <= {*at["permissions"].value}:
            message = "its permissions cannot be enforced: the container could read and write it"
            draft.refuse(at, message, "remove the permissions if the service may do both")
        if not path.startswith("/"):
            draft.refuse(at, "expected the path of a device", "ask for an NVIDIA GPU with `gpus`")
        elif all(m["mountPath"] != target for m in unit.container.get("volumeMounts", ())):
            add_mount(draft, unit, at, dns_name(path), {"hostPath": {"path": path}}, target)
    for section in ("secrets", "configs"):
        for at in service[section].each():
            _content(draft, unit, at, section)


def _check_owner(draft: Draft, unit: Unit, at: Node) -> None:
    """Warn if a database keeps its data in a host path without a grant.

    These images start as root and chown their data, which a login's folder does not allow."""
    target = at["target"].value
    service = unit.node
    if _DATABASE.match(target) and not (service["user"] or service["environment"]["PUID"]):
        message = "a database gives this folder to its own user, which needs a grant"
        draft.warn(at, message, "`edgek plan` prints the command; see Data in `edgek help compose`")


def host_source(draft: Draft, at: Node) -> str:
    """Return the host's path that a mount names, as it is written, or ""."""
    if at["type"].value == "bind":
        return str(at["source"].value)
    given = draft.root["volumes"][at["source"].value or ""]["driver_opts"].value or {}
    return given.get("device", "") if "bind" in given.get("o", "") else ""


def _mount_options(draft: Draft, at: Node) -> list[str]:
    """Return the options in `driver_opts.o` of the named volume that a mount has."""
    if at["type"].value != "volume":
        return []
    flags = draft.root["volumes"][at["source"].value or ""]["driver_opts"]["o"].value or ""
    return [flag.strip() for flag in flags.split(",")]


def _folder(draft: Draft, unit: Unit, at: Node, part: str = "") -> tuple[str, Doc, str] | None:
    """Return the name, source and sub-path of a mount's folder claim, if it has such a claim."""
    found = draft.folders.get((unit.key, at["target"].value))
    if found is None:
        return None
    name = found[0]
    part = posixpath.join(found[1], part).rstrip("/")
    return name, {"persistentVolumeClaim": {"claimName": name}}, part


def add_mount(
    draft: Draft, unit: Unit, at: Node, name: str, source: Doc, target: str, part: str = ""
) -> str:
    """Add a volume to the pod, and mount it in the service's container.

    Return the name that the volume has in the pod."""
    taken = {v["name"]: v for v in unit.pod.get("volumes", ())}
    if taken.get(name, {"name": name, **source}) != {"name": name, **source}:
        name = f"{name[:56].rstrip('-')}-{len(taken)}"
    draft.append(unit.pod, "volumes", at, {"name": name, **source})
    entry = {"name": name, "mountPath": posixpath.join("/", target)}
    draft.put(entry, "subPath", at, part)
    draft.put(entry, "readOnly", at["read_only"])
    draft.append(unit.container, "volumeMounts", at, entry)
    return name


def _memory(flags: str) -> Doc:
    """Return the source of an in-memory volume with these tmpfs options."""
    source: Doc = {"medium": "Memory", "mode": 0o1777}
    size = re.search(r"(?i)\bsize=(\d{1,18})([kmg]?)b?(,|$)", flags)
    if size:
        source["sizeLimit"] = quantity(int(size[1]) << 10 * "_kmg".find(size[2].lower()))
    mode = re.search(r"\bmode=0*([0-7]{3,4})(,|$)", flags)
    if mode:
        # Only root could use a directory that was meant for another owner.
        source["mode"] = 0o1777 if "uid=" in flags else int(mode[1], 8)
    return {"emptyDir": source}


def _tmpfs(_draft: Draft, unit: Unit, at: Node) -> tuple[str, Doc, str]:
    """Return the name, source and sub-path of the volume for a mount of type `tmpfs`."""
    flags = f"size={at['tmpfs']['size'].value},mode={at['tmpfs']['mode'].value or 0o1777:o}"
    return dns_name(unit.name + at["target"].value), _memory(flags), ""


def claim(draft: Draft, origin: str, at: Node, size: str = "") -> tuple[str, Doc]:
    """Add a claim named after `origin`, and return its name and its volume source."""
    name = dns_name(origin)
    requests = {"storage": size or CLAIM_SIZE}
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": requests}}
    draft.claims[name] = draft.once("v1", "PersistentVolumeClaim", name, at, origin, spec=spec)
    if not size:
        draft.claims[name]["metadata"]["annotations"] = {ANY_SIZE: "true"}
    return name, {"persistentVolumeClaim": {"claimName": name}}


def _volume(draft: Draft, unit: Unit, at: Node) -> tuple[str, Doc, str]:
    """Return the name, source and sub-path for a mount of a named or anonymous volume."""
    key = at["source"].value
    part = at["volume"]["subpath"].value or ""
    if not key:
        owner = at["owner"].value or unit.key  # It is another service after `volumes_from`.
        if owner == unit.key and unit.workload["spec"].get("replicas", 1) > 1:
            draft.refuse(at, "the replicas would share it", "name the volume, or use `tmpfs`")
        return *claim(draft, owner + at["target"].value, at), part
    volume = draft.root["volumes"][key]
    origin = _volume_name(draft, key)
    given = volume["driver_opts"].value or {}
    name = dns_name(origin)
    flags = given.get("o", "")
    device = given.get("device", "")
    if volume["external"]:
        hint = f"create it in the namespace {draft.namespace}, or remove `external`"
        if volume_names.check(draft, key, name) and name not in draft.site.host.claims:
            draft.warn(volume["external"], f"the service waits for a claim named {name}", hint)
        return name, {"persistentVolumeClaim": {"claimName": name}}, part
    if volume["driver"].value not in (None, "local"):
        draft.refuse(volume["driver"], "there are no volume drivers", "remove it to get a claim")
    elif "bind" in flags:
        found = _folder(draft, unit, at, part)
        link = draft.links.get((unit.key, at["target"].value))
        return found or (*_host_path(draft, volume["driver_opts"], device, link), part)
    elif given.get("type", "").startswith("nfs"):
        server, _, path = device.rpartition(":")
        if address := re.search(r"\baddr=([^,]+)", flags):
            server = address[1]
        if protection := re.search(r"\b(sec=krb5|xprtsec=m?tls)\w*", flags):
            hint = "mount the share on the host, and bind that path"
            draft.refuse(volume["driver_opts"]["o"], f"{protection[0]} cannot be passed on", hint)
        only = {"readOnly": True} if "ro" in _mount_options(draft, at) else {}
        return name, {"nfs": {"server": server, "path": path, **only}}, part
    elif given.keys() - {"size"}:
        hint = "mount it on the host and bind that path; for SMB, see `edgek help shares`"
        draft.refuse(volume["driver_opts"], "a rootless agent cannot mount this", hint)
    size = re.sub(r"(?i)([kmgt])i?b?$", lambda m: f"{m[1].upper()}i", given.get("size", ""))
    volume_names.check(draft, key, name)
    _, source = claim(draft, origin, volume, size)
    volume_names.note(draft, key, draft.claims[name])
    return name, source, part


def _volume_name(draft: Draft, key: str) -> str:
    """Return the name from which the claim of a named volume gets its own.

    `compose config` writes out the default name, PROJECT_KEY, which must lead to the same data."""
    volume = draft.root["volumes"][key]
    name = str(volume["name"].value or key)
    claims = draft.site.host.claims
    is_default = name == f"{draft.name}_{key}" and not volume["external"]
    return key if is_default and dns_name(key) in claims and dns_name(name) not in claims else name


def _host_path(draft: Draft, at: Node, path: str, leads_to: str | None) -> tuple[str, Doc]:
    """Return the name and source of a hostPath volume. `leads_to` is a link's target."""
    if not path.startswith("/") and draft.site.host_dir is None:
        draft.refuse(at, "the project has no lasting folder here", "write an absolute path")
    whole = leads_to or posixpath.normpath(posixpath.join(draft.site.host_dir or "/", path))
    return host_volume_name(path), {"hostPath": {"path": whole}}


def _bind(draft: Draft, unit: Unit, at: Node) -> tuple[str, Doc, str]:
    """Return the name, source and sub-path of the volume for a bind mount."""
    path = posixpath.normpath(at["source"].value)
    if _SOCKET.search(path):
        hint = socket_tools.advice(unit.key, unit.node["image"].value)
        draft.refuse(at, "there is no Docker socket", hint)
    _check_mounts_below(draft, at)
    if found := _folder(draft, unit, at):
        return found
    relative = not path.startswith("/")
    claimed = (unit.key, at["target"].value) in draft.claimed
    if not claimed and not (relative and draft.site.host_dir is None):
        return *_host_path(draft, at, path, draft.links.get((unit.key, at["target"].value))), ""
    try:
        files = {} if claimed else dict(_files(draft, path))
        if files:
            return _of_tree(draft, unit, at, path, files)
        if _must_exist(at) and not claimed and draft.site.tree.names(_in_tree(draft, path)) is None:
            message = f"{path} is missing, and its mount has `create_host_path: false`"
            draft.refuse(at, message, "add the folder, or use a named volume")
    except OSError as error:
        hint = "mount data from a named volume, or from an absolute path"
        draft.refuse(at, f"read {path}: {error.strerror or error}", hint)
    shared = bind_claim(path)
    return *claim(draft, shared.origin, at), shared.sub_path


def _must_exist(at: Node) -> bool:
    """Return whether a mount forbids creating its source, which either syntax allows."""
    return at["bind"]["create_host_path"].value is False


def _in_tree(draft: Draft, path: str) -> str:
    return posixpath.normpath(posixpath.join(draft.folder, path))


def _check_mounts_below(draft: Draft, at: Node) -> None:
    """Check what a bind mount asks for the mounts below its source.

    The container gets those that exist when it starts, and `read_only` covers them."""
    propagation, recursive = at["bind"]["propagation"], at["bind"]["recursive"]
    is_private = propagation.value in (None, "private", "rprivate")
    if not is_private and at["read_only"]:
        draft.warn(at, "mounts do not propagate", "see `edgek help monitoring`")
    elif not is_private:
        message = "mounts do not propagate, so files would be written beneath a later mount"
        hint = f"remove `{propagation.value}`, and mount the disk on the host, in /etc/fstab"
        draft.refuse(propagation, message, hint)
    if recursive.value == "readonly" and not at["read_only"]:
        draft.refuse(recursive, "it is for a read-only mount", "add `read_only: true`")
    elif recursive.value in ("disabled", "writable"):
        message = "the mounts below a folder always come with it, and have its `read_only`"
        draft.refuse(recursive, message, "remove it, and mount each folder by itself")


def _files(draft: Draft, top: str) -> Iterator[tuple[str, tuple[bytes, bool]]]:
    """Yield the path, content and executable bit of each file below `top`. Raises OSError."""
    tree = draft.site.tree
    parts = [""]
    size = 0
    for part in parts:
        path = posixpath.normpath(posixpath.join(draft.folder, top, part))
        if (names := tree.names(path)) is not None:
            parts += [posixpath.join(part, name) for name in names if name not in _NOT_CONTENT]
        elif (data := tree.read(path)) is not None:
            size += len(data)
            yield part, (data, tree.executable(path))
        if size > DATA_BYTES_MAX or len(parts) > FILES_MAX:
            raise OSError(f"a ConfigMap holds up to 1 MiB in {FILES_MAX} files")


def _of_tree(
    draft: Draft, unit: Unit, at: Node, path: str, files: dict[str, tuple[bytes, bool]]
) -> tuple[str, Doc, str]:
    """Copy files into a ConfigMap or Secret, and return its name, source and sub-path."""
    single = "" in files
    if not single and not at["read_only"]:
        hint = "add `:ro`, or use a named volume if the service writes here"
        draft.warn(at, f"{path} has files, so it is mounted read-only", hint)
    data = {}
    items = []
    for n, (part, (content, executable)) in enumerate(files.items()):
        part = part or posixpath.basename(path)
        key = _key(part) if _key(part) == part else f"{_key(part)}.{n}"
        data[key] = content
        items.append({"key": key, "path": part, **({"mode": 0o755} if executable else {})})
    is_named_secret = any(map(_SECRET_FILE.search, (path, *files)))
    is_private = not draft.private_files.isdisjoint(data.values())
    kind = "Secret" if is_named_secret or is_private else "ConfigMap"
    name, source = _holder(draft, unit, at, kind, f"files/{path}", data, items)
    return name, source, posixpath.basename(path) if single else ""


def _content(draft: Draft, unit: Unit, at: Node, section: str) -> None:
    """Mount one entry of a service's `secrets` or `configs`."""
    entry = draft.root[section][at["source"].value]
    kind = "Secret" if section == "secrets" or _has_password(draft, entry) else "ConfigMap"
    name = entry["name"].value or at["source"].value
    item: Doc = {"key": _key(name), "path": _key(name)}
    if at["uid"] or at["gid"]:
        draft.warn(at, "uid and gid have no effect: every user of the container can read the file")
    elif at["mode"] and ~at["mode"].value & 0o444:
        draft.warn(at["mode"], "every user of the container can read the file")
    if at["mode"]:  # The file is root's, and its reader may be any user.
        item["mode"] = at["mode"].value & 0o777 | 0o444
    elif entry["executable"]:
        item["mode"] = 0o755
    data = {} if entry["external"] else {item["key"]: entry["data"].value}
    if section == "configs" and kind == "Secret":  # A secret may have the same name.
        name = f"config/{name}"
    name, source = _holder(draft, unit, entry, kind, name, data, [item])
    add_mount(draft, unit, at, name, source, at["target"].value, item["path"])


def _has_password(draft: Draft, config: Node) -> bool:
    """Return whether a config has a variable's password, or is an env file or a secret too."""
    texts = (config[key] for key in ("content", "environment") if config[key])
    return any(map(draft.passwords_in, texts)) or config["data"].value in draft.private_files


def _key(name: str) -> str:
    """Turn a file name into a valid key of a ConfigMap or Secret."""
    return re.sub(r"[^\w.-]|^\.(?=\.|$)", "_", name[-200:], flags=re.ASCII)


def _holder(
    draft: Draft, unit: Unit, at: Node, kind: str, origin: str, data: dict[str, bytes], items: Any
) -> tuple[str, Doc]:
    """Add a Secret or ConfigMap, which is external if it has no data, and return its volume."""
    name = dns_name(origin)
    fields = Doc()
    text, binary = ("stringData", "data") if kind == "Secret" else ("data", "binaryData")
    for key, content in data.items():
        try:
            value = content.decode()
            field = text
        except UnicodeDecodeError:
            value = base64.b64encode(content).decode()
            field = binary
        fields.setdefault(field, {})[key] = value
    if data:
        unit.contents.append(draft.once("v1", kind, name, at, origin, **fields))
    if kind == "Secret":
        return name, {"secret": {"secretName": name, "items": items}}
    return name, {"configMap": {"name": name, "items": items}}
