"""Turns fixtures/docker/table.yaml into images and project folders."""

from __future__ import annotations

import io
import json
import shlex
import shutil
import subprocess
import tarfile
from pathlib import Path

import yaml

from tests.support.paths import ROOT
from tests.support.pods import archives

FIXTURES = ROOT / "fixtures" / "docker"
TABLE = yaml.safe_load((FIXTURES / "table.yaml").read_text())
PROJECTS: dict[str, dict] = TABLE["projects"]
SERVICES = {name: s for project in PROJECTS.values() for name, s in project["services"].items()}
_WEB = 1000
# The mode and the owner of each directory.
_DIRECTORIES = {
    **dict.fromkeys(("bin", "etc", "root", "run", "srv", "srv/full", "var"), (0o755, 0)),
    **dict.fromkeys(("tmp", "var/tmp"), (0o1777, 0)),
    **dict.fromkeys(("data", "srv/work"), (0o775, _WEB)),
}
_FILES = {
    "etc/passwd": "root:x:0:0::/root:/bin/sh\nweb:x:1000:1000::/home/web:/bin/sh\n",
    "etc/group": "root:x:0:\nweb:x:1000:\nstaff:x:50:\naudio:x:29:web\n",
    **dict.fromkeys(("data/seed", "srv/work/seed", "srv/full/seed"), "seed\n"),
}


def busybox_layer() -> bytes:
    busybox, buffer = shutil.which("busybox") or "/bin/busybox", io.BytesIO()
    applets = subprocess.run([busybox, "--list"], capture_output=True, text=True).stdout.split()
    files = {name: text.encode() for name, text in _FILES.items()}
    files |= {"bin/busybox": Path(busybox).read_bytes(), "probe": (FIXTURES / "probe").read_bytes()}
    with tarfile.open(fileobj=buffer, mode="w") as tar:

        def add(name: str, data: bytes = b"", **fields: object) -> None:
            entry = tarfile.TarInfo(name)
            for field, value in {"mode": 0o755, "size": len(data), **fields}.items():
                setattr(entry, field, value)
            tar.addfile(entry, io.BytesIO(data))

        for name, (mode, owner) in _DIRECTORIES.items():
            add(name, type=tarfile.DIRTYPE, mode=mode, uid=owner, gid=owner)
        for name, data in files.items():
            add(name, data)
        for name in sorted({*applets} - {"busybox"}):
            add(f"bin/{name}", type=tarfile.SYMTYPE, linkname="busybox")
    return buffer.getvalue()


def _image(name: str) -> str:
    return f"localhost/oracle-{name}:1"


def write(folder: Path, seen_as: str) -> None:
    """Write the images, the projects and `out` into a folder that the host knows as `seen_as`."""
    layer, out = busybox_layer(), folder / "out"
    out.mkdir(parents=True)
    folder.chmod(0o755)
    out.chmod(0o777)
    for name, config in TABLE["images"].items():
        about = json.loads(archives.config(layer, "")) | {"config": config}
        entry = {"Config": "config.json", "RepoTags": [_image(name)], "Layers": ["layer.tar"]}
        texts = {"manifest.json": json.dumps([entry]), "config.json": json.dumps(about)}
        parts = {name: text.encode() for name, text in texts.items()} | {"layer.tar": layer}
        (folder / f"{name}.tar").write_bytes(archives.tar(parts))
    for name, project in PROJECTS.items():
        services = {key: _service(key, out, seen_as) for key in project["services"]}
        compose = yaml.safe_dump(project | {"services": services}, sort_keys=False)
        (folder / name).mkdir()
        for file, text in {**TABLE["files"], "compose.yaml": compose}.items():
            (folder / name / file).write_text(text)
            (folder / name / file).chmod(0o755 if file.endswith(".sh") else 0o644)


def _service(name: str, out: Path, seen_as: str) -> dict:
    keys = dict(SERVICES[name])
    questions = (shlex.join(("see", *question)) for question in keys.pop("see", {}).items())
    script = (keys.pop("first", ""), *questions, keys.pop("last", ""), "")
    (out / f"{name}.sh").write_text("\n".join(script))
    return keys | {
        "image": _image(keys.get("image", "plain")),
        "environment": {**keys.get("environment", {}), "CASE": name},
        "volumes": [*keys.get("volumes", ()), f"{seen_as}/out:/out"],
    }
