"""Packs the runtime and this tree's edgek behind onefile.sh. scripts/build describes the use."""

import argparse
import gzip
import hashlib
import io
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

from edgek import __version__
from edgek.host.install import environment
from scripts.lib.runtime import GLIBC_MINOR, MACHINES, NATIVE, ROOT, SITE, compile_all, runtime

HERE = Path(__file__).parent


def packed(tree, last):
    """Return a part of a .tar.gz. Parts can be joined, so the runtime is compressed only once."""

    def plain(entry):
        entry.mode = 0o755 if entry.mode & 0o100 else 0o644
        entry.uid, entry.gid, entry.uname, entry.gname = 0, 0, "", ""
        return entry

    with tarfile.open(fileobj=(data := io.BytesIO()), mode="w", format=tarfile.GNU_FORMAT) as tar:
        for path in sorted(tree.iterdir()):
            if path.name != "packed":
                tar.add(path, path.name, filter=plain)
        end = data.tell()
    return gzip.compress(data.getvalue()[: None if last else end], 4, mtime=0)


def write(file, data, mode=0o644):
    fresh = file.with_name(f".{file.name}.{os.getpid()}")
    fresh.write_bytes(data)
    fresh.chmod(mode)
    fresh.rename(file)


def build(arch, base, program, file):
    if not (base / "packed").exists():
        write(base / "packed", packed(base, last=False))
    contents = "NAME\tVERSION\tFROM\tLICENCE\tTEXT, BELOW /opt/edgek/venv\n"
    contents += f"edgek\t{__version__}\t-\tApache-2.0\tshare/licences/edgek\n"
    contents += (base / "share/contents.txt").read_text()
    (program / environment.CONTENTS).write_text(contents)
    write(file.with_name(f"{file.name}.contents.txt"), contents.encode())
    payload = (base / "packed").read_bytes() + packed(program, last=True)
    files = [path for tree in (base, program) for path in tree.rglob("*") if path.name != "packed"]
    size = sum(path.lstat().st_blocks * 512 for path in files) + len(payload)
    write(file, header(arch, payload, size // 10**6 + 10) + payload, 0o755)


def header(arch, payload, megabytes):
    text, digest = (HERE / "onefile.sh").read_text(), hashlib.sha256(payload).hexdigest()
    values = {
        "VERSION": __version__, "ARCH": arch, "MACHINE": MACHINES[arch], "GLIBC": GLIBC_MINOR,
        "SUM": digest, "SHORT": digest[:12], "LINES": text.count("\n") + 1, "MB": megabytes,
    }  # fmt: skip
    return re.sub("@([A-Z]+)@", lambda name: str(values[name[1]]), text).encode()


def main():
    parser = argparse.ArgumentParser("scripts/build")
    parser.add_argument("arch", nargs="?", choices=MACHINES)
    parser.add_argument("--cached", action="store_true")
    parser.add_argument("--file-only", action="store_true")
    parser.add_argument("--into", type=Path, default=ROOT / "dist")
    given = parser.parse_args()
    if NATIVE is None:
        sys.exit("scripts/build: it runs only on amd64 and arm64.")
    os.umask(0o022)
    dist = given.into.resolve()
    dist.mkdir(parents=True, exist_ok=True)
    parts = [] if given.file_only else [*HERE.glob("deb.*"), *HERE.glob("witness.*")]
    with tempfile.TemporaryDirectory() as work:
        program = Path(work)
        environment.add_program(program, SITE)
        (program / "share/licences").mkdir()
        shutil.copy(ROOT / "LICENSE", program / "share/licences/edgek")
        compile_all(runtime(NATIVE, given.cached) / "bin/python", program, program / SITE)
        for arch in [given.arch] if given.arch else MACHINES:
            file = dist / f"edgek-{__version__}-{arch}"
            build(arch, runtime(arch, given.cached), program, file)
            print(f"{file}: {file.stat().st_size / 1e6:.0f} MB", flush=True)
            if arch == NATIVE:
                (dist / "edgek").unlink(missing_ok=True)
                os.link(file, dist / "edgek")
            for part in (part for part in parts if os.access(part, os.X_OK)):
                python = [sys.executable, "-P"] if part.suffix == ".py" else []
                if subprocess.run([*python, part, file], cwd=ROOT).returncode:
                    sys.exit(f"scripts/build: {part.name} failed for {arch}.")
    made = sorted(path.name for path in dist.glob(f"edgek*{__version__}[-_.]*") if path.is_file())
    write(dist / "SHA256SUMS", subprocess.check_output(["sha256sum", *made], cwd=dist))


if __name__ == "__main__":
    main()
