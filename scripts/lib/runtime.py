"""conda-forge's CPython and edgek's dependencies, as a folder that runs wherever it lies."""

import fcntl
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from importlib import metadata
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
CACHE = Path(os.environ.get("EDGEK_BUILD_CACHE") or Path.home() / ".cache/edgek-build").resolve()
MACHINES = {"amd64": "x86_64", "arm64": "aarch64"}
NATIVE = {machine: arch for arch, machine in MACHINES.items()}.get(os.uname().machine)
SUITE, GLIBC_MINOR = "bookworm", 36
PYTHON = (ROOT / ".python-version").read_text().strip()
LIB = Path(f"lib/python{PYTHON}")
SITE = LIB / "site-packages"
PLATFORMS = {"amd64": "linux-64", "arm64": "linux-aarch64"}
# What is compiled into Python and OpenSSL as their place. The host's openssl.cnf is written for
# another version, and may load that version's modules, so OpenSSL must find none.
NOWHERE = "/nonexistent"
TIME_ZONES = "/usr/share/zoneinfo"
# conda-forge's libcrypt has another name than the one that edgek loads on every other Python.
LIBCRYPT, LIBCRYPT_LICENCE = "libcrypt1", "LGPL-2.1-or-later"
LEFT_OUT = shutil.ignore_patterns(
    "test", "_test*", "_ctypes_test*", "xx*", "_xx*", "_dbm.*", "readline.*", "_curses*", "curses",
    "_tkinter.*", "tkinter", "turtle*", "idlelib", "ensurepip", "config-*",
    "site-packages", "__pycache__", "*.orig",
)  # fmt: skip
# glibc, and libgcc_s, which glibc itself needs.
OF_THE_HOST = re.compile(r"(lib(c|m|dl|rt|util|pthread|gcc_s)|ld-linux-[\w-]+)\.so\.\d")
HOSTS_CERTIFICATES = """

# Added by edgek's build: this OpenSSL does not know where the host keeps its CA certificates.
def get_default_verify_paths(_built_in=get_default_verify_paths):
    paths = _built_in()
    if not (paths.cafile or paths.capath or paths.openssl_cafile_env in os.environ):
        for file in ("/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt",
                     "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
                     "/etc/ssl/ca-bundle.pem", "/etc/ssl/cert.pem"):
            if os.path.isfile(file) and os.path.getsize(file):
                return paths._replace(cafile=file)
    return paths


def _set_default_verify_paths(self):
    _SSLContext.set_default_verify_paths(self)
    paths = get_default_verify_paths()
    if paths.cafile not in (None, paths.openssl_cafile, os.environ.get(paths.openssl_cafile_env)):
        self.load_verify_locations(paths.cafile)


SSLContext.set_default_verify_paths = _set_default_verify_paths
"""


def sh(*argv, **options):
    done = subprocess.run(argv, text=True, capture_output=True, **options)
    if done.returncode:
        sys.exit(f"scripts/build: {' '.join(map(str, argv))} failed:\n{done.stdout}{done.stderr}")
    return done.stdout


def _mirror(variable, release):
    listing = ("indextargets", "--no-release-info", "--format", "$(RELEASE) $(REPO_URI)")
    found = re.search(rf"^{release} (\S+)", sh("apt-get", *listing), re.M)
    if uri := os.environ.get(variable) or (found and found[1]):
        return uri
    sys.exit(f"scripts/build: apt's sources name no such mirror of Debian. Set {variable}.")


def download(arch, packages, into):
    """Unpack Debian's packages below `into`, and return their versions. apt verifies them."""
    apt = CACHE / f"apt-{arch}"
    (apt / "lists/partial").mkdir(parents=True, exist_ok=True)
    here = re.search("VERSION_CODENAME=(.*)", Path("/etc/os-release").read_text())[1]
    deb = "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg]"
    settings = {
        "Dir::Etc::SourceList": apt / "sources.list", "Dir::Etc::SourceParts": "-",
        "Dir::Etc::Preferences": "-", "Dir::Etc::PreferencesParts": "-", "Dir::Cache": apt,
        "Dir::State::Lists": apt / "lists", "Dir::State::Status": "/dev/null",
        "APT::Architecture": arch, "APT::Architectures": arch, "APT::Default-Release": "",
        "Acquire::Languages": "none", "Acquire::IndexTargets::deb::DEP-11::DefaultEnabled": "no",
    }  # fmt: skip
    get = ["apt-get", *(f"-o{name}={value}" for name, value in settings.items())]
    with (apt / "lock").open("w") as lock, tempfile.TemporaryDirectory() as debs:
        fcntl.flock(lock, fcntl.LOCK_EX)
        (apt / "sources.list").write_text(
            f"{deb} {_mirror('EDGEK_DEBIAN_MIRROR', here)} {SUITE} main\n"
            f"{deb} {_mirror('EDGEK_DEBIAN_SECURITY_MIRROR', here + '-security')} "
            f"{SUITE}-security main\n"
        )
        sh(*get, "update", "--error-on=any")
        sh(*get, "download", *packages, cwd=debs)
        versions = {}
        for file in sorted(Path(debs).iterdir()):
            sh("dpkg-deb", "--extract", file, into)
            name, versions[name] = sh("dpkg-deb", "--show", file).split()
    return versions


def runtime(arch, cached=False):
    """Return the folder. It is made again after a day, so that it has the security updates."""
    needs = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    recipe = Path(__file__).read_bytes() + repr((PYTHON, needs)).encode()
    key = hashlib.sha256(recipe).hexdigest()[:12]
    native = None if arch == NATIVE else runtime(NATIVE, cached)
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{arch}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        folder = CACHE / f"{arch}-{key}"
        if not folder.exists() or not (cached or time.time() - folder.stat().st_mtime < 86400):
            print(f"downloading Python and the dependencies for {arch}", file=sys.stderr)
            with tempfile.TemporaryDirectory(dir=CACHE) as work:
                tree = Path(work, "tree")
                _make(arch, needs, Path(work), tree, (native or tree) / "bin/python")
                if folder.exists():
                    folder.rename(Path(work, "old"))
                tree.rename(folder)
    return folder


def install_python(arch, prefix, place):
    """Unpack Python into `prefix`, made to run at `place`. micromamba verifies the checksums."""
    if not shutil.which("micromamba"):
        sys.exit("scripts/build: it needs micromamba, to fetch Python from conda-forge.")
    source = ["--channel=conda-forge", "--override-channels", f"--platform={PLATFORMS[arch]}"]
    target = ["--root-prefix", CACHE / f"conda-{arch}", "--prefix", prefix, "--always-copy"]
    options = ["--quiet", "--yes", "--no-pyc", f"--relocate-prefix={place}"]
    sh("micromamba", "create", *options, *source, *target, f"python={PYTHON}")


def _needed(binary):
    names = sh("patchelf", "--print-needed", binary).split()
    return [name for name in names if not OF_THE_HOST.fullmatch(name)]


def _copy_python(conda, tree):
    """Copy the interpreter, its library and the shared libraries that those need. Return the paths
    that were taken, relative to `conda`."""
    shutil.copytree(conda / LIB, tree / LIB, ignore=LEFT_OUT)
    (tree / "bin").mkdir()
    shutil.copy(conda / f"bin/python{PYTHON}", tree / "bin/python")
    taken = {f"bin/python{PYTHON}"}
    waiting = [tree / "bin/python", *(tree / LIB).rglob("*.so")]
    while waiting:
        for name in _needed(waiting.pop()):
            if f"lib/{name}" not in taken:
                taken.add(f"lib/{name}")
                waiting.append(shutil.copy(conda / "lib" / name, tree / "lib" / name))
    with (tree / LIB / "ssl.py").open("a") as ssl:
        ssl.write(HOSTS_CERTIFICATES)
    for settings in (tree / LIB).glob("_sysconfigdata_*.py"):
        with settings.open("a") as file:
            file.write(f"\nbuild_time_vars['TZPATH'] = {TIME_ZONES!r}  # Added by edgek's build.\n")
    (tree / "pyvenv.cfg").write_text("include-system-site-packages = false\n")  # nor the user's
    return taken


def _copy_licences(conda, taken, tree):
    """Copy the licences of the packages that have one of the files, and yield a row for each."""
    for file in sorted(conda.glob("conda-meta/*.json")):
        package = json.loads(file.read_text())
        if taken.isdisjoint(package["files"]):
            continue
        texts = f"share/licences/{package['name']}"
        source = Path(package["extracted_package_dir"], "info/licenses")
        if source.exists():
            shutil.copytree(source, tree / texts)
        else:  # SQLite is in the public domain, and GCC's licence is among the common ones.
            texts = "share/licences/common-licenses" if "GPL" in package["license"] else "-"
        yield package["name"], package["version"], "conda-forge", package["license"], texts


def _copy_libcrypt(arch, debian, tree):
    """Add Debian's libcrypt, and return its row."""
    versions = download(arch, [LIBCRYPT, "base-files"], debian)
    (library,) = debian.glob("**/libcrypt.so.1")
    shutil.copy(library, tree / "lib")
    licences = tree / "share/licences"
    shutil.copytree(debian / "usr/share/common-licenses", licences / "common-licenses")
    shutil.copy(debian / "usr/share/doc" / LIBCRYPT / "copyright", licences / LIBCRYPT)
    return LIBCRYPT, versions[LIBCRYPT], "Debian", LIBCRYPT_LICENCE, f"share/licences/{LIBCRYPT}"


def _make(arch, needs, work, tree, python):
    conda = work / "conda"
    install_python(arch, conda, NOWHERE)
    taken = _copy_python(conda, tree)
    rows = [*_copy_licences(conda, taken, tree), _copy_libcrypt(arch, work / "debian", tree)]

    # pip reads the markers of requirements for the Python that runs it.
    (pip,) = (conda / LIB).glob("ensurepip/_bundled/pip-*.whl")
    tags = ["2014", *(f"_2_{minor}" for minor in range(17, GLIBC_MINOR + 1))]
    platforms = [f"--platform=manylinux{tag}_{MACHINES[arch]}" for tag in reversed(tags)]
    options = ["--only-binary=:all:", "--no-compile", "--target", tree / SITE, *platforms]
    sh(python, "-IB", pip / "pip", "install", *options, *needs)
    shutil.rmtree(tree / SITE / "bin")
    compile_all(python, tree, tree / LIB)

    binaries = [tree / "bin/python", *tree.rglob("*.so"), *tree.rglob("*.so.*")]
    for binary in binaries:
        for name in _needed(binary):
            if name not in (b.name for b in binaries):
                sys.exit(f"scripts/build: {binary.name} needs {name}, which the file lacks.")

    for info in sorted((tree / SITE).glob("*.dist-info")):
        about = metadata.PathDistribution(info).metadata
        named = [c.split(" :: ")[-1] for c in about.get_all("Classifier", ()) if "License ::" in c]
        licence = about.get("License-Expression") or ", ".join(named) or about.get("License")
        row = (about["Name"], about["Version"], "PyPI", (licence or "see its text").splitlines()[0])
        rows.append((*row, str(info.relative_to(tree))))
    (tree / "share/contents.txt").write_text("".join("\t".join(row) + "\n" for row in rows))


def compile_all(python, tree, folder):
    """The agent's user cannot write byte code. Some libraries ship files that do not compile."""
    subprocess.run([python, "-IB", "-m", "compileall", "-qq", "-j0", "-s", tree, folder])
