"""What a rig is made of: Debian 13's files, images of real servers, and wheels.

Each part is built once and kept under a name that holds a hash of its recipe, so a changed recipe
builds a new part. The cache folder can be removed whenever no rig is running.
"""

from __future__ import annotations

import fcntl
import functools
import hashlib
import os
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
import tomllib
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from scripts.lib.runtime import NATIVE, PYTHON, install_python
from scripts.lib.runtime import runtime as build_runtime
from tests.support import isolation, privileges, release
from tests.support.paths import FIXTURES, ROOT

CACHE = Path(os.environ.get("EDGEK_RIG_CACHE", "/var/cache/edgek-rig"))
KEPT_S = 86400
SUITE = "trixie"
SYSTEM_PYTHON = "3.13"  # The releases run on it. This tree needs PYTHON, which Debian lacks.
PYTHON_PLACE = f"/usr/local/python{PYTHON}"
SYSTEM = (
    "systemd systemd-sysv dbus dbus-user-session libpam-systemd podman crun conmon catatonit "
    "uidmap netavark passt fuse-overlayfs golang-github-containers-common nftables iproute2 "
    "python3 python3-venv procps util-linux busybox-static haproxy sudo git curl redis-tools "
    "mosquitto-clients rsync age"
)
DOCKER = "docker.io docker-cli docker-compose iptables ufw mergerfs bindfs"
SERVERS = "nginx redis-server mosquitto"
NGINX = 'CMD ["nginx", "-g", "daemon off;"]'
# archive: (name of the image, format, Containerfile instructions)
IMAGES = {
    "nginx.tar": ("localhost/nginx:1", "docker-archive", [NGINX, "STOPSIGNAL SIGQUIT"]),
    "nginx-www.tar": ("localhost/nginx-www:1", "oci-archive", [NGINX, "USER www-data"]),
    "redis.tar": (
        "docker.io/library/redis:8",
        "docker-archive",
        ['ENTRYPOINT ["redis-server"]', "USER redis", "WORKDIR /var/lib/redis"],
    ),
    "mosquitto.tar": (
        "localhost/mosquitto:2",
        "oci-archive",
        ['CMD ["mosquitto", "-c", "/etc/mosquitto/mosquitto.conf"]'],
    ),
}
# As the publishers of nginx images do: logs go to the container's output, and any user can run it.
NGINX_SETUP = """
ln -sf /dev/stdout /var/log/nginx/access.log
ln -sf /dev/stderr /var/log/nginx/error.log
sed -i 's,^pid .*,pid /tmp/nginx.pid;,' /etc/nginx/nginx.conf
chown -R www-data /var/lib/nginx
"""
POSTGRES = "docker.io/library/postgres:17"
POSTGRES_CONFIG = [
    "ENV PATH=/usr/lib/postgresql/17/bin:/usr/bin:/bin",
    "ENV PGDATA=/var/lib/postgresql/data",
    'ENTRYPOINT ["/entrypoint"]',
    'CMD ["postgres"]',
    "STOPSIGNAL SIGINT",
]
# Copies PostgreSQL, BusyBox and their libraries to /image, which several hosts can import quickly.
POSTGRES_SETUP = r"""
programs=$(echo /usr/lib/postgresql/17/bin/*)
modules=$(echo /usr/lib/postgresql/17/lib/plpgsql.so /usr/lib/postgresql/17/lib/dict_snowball.so)
libraries=$(ldd $programs | grep -o '/[^ ]* (' | tr -d ' (' | sort -u)
mkdir -p /image/bin /image/etc /image/var/lib/postgresql/data
cp -rL --parents $programs $modules $libraries /usr/share/postgresql/17 /image
cp -a --parents /usr/share/zoneinfo /image
cp /usr/bin/busybox /image/bin
chroot /image /bin/busybox --install -s /bin
install -d -m 1777 /image/tmp /image/var/run/postgresql
printf 'root:x:0:0::/:/bin/sh\npostgres:x:999:999::/:/bin/sh\n' > /image/etc/passwd
printf 'root:x:0:\npostgres:x:999:\n' > /image/etc/group
"""
# As in the official image, it starts as root, takes over the directory and becomes postgres.
POSTGRES_ENTRYPOINT = """#!/bin/sh -e
[ "$1" = postgres ] || exec "$@"
if [ "$(id -u)" = 0 ]; then
  mkdir -p "$PGDATA"
  chmod 700 "$PGDATA"
  chown -R postgres "$PGDATA"
  exec start-stop-daemon -S -p /none -c postgres -x /entrypoint -- "$@"
fi
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  echo "${POSTGRES_PASSWORD:?}" > /tmp/password
  initdb --pwfile=/tmp/password
  rm /tmp/password
  echo "host all all all scram-sha-256" >> "$PGDATA/pg_hba.conf"
  echo "listen_addresses = '*'" >> "$PGDATA/postgresql.conf"
fi
exec "$@"
"""
MARIADB = "docker.io/library/mariadb:11"
MARIADB_CONFIG = ["ENV PATH=/usr/sbin:/usr/bin:/bin", 'CMD ["/start"]', "VOLUME /var/lib/mysql"]
# The image has the system tables, which Docker copies into a new volume.
MARIADB_SETUP = r"""
programs="/usr/sbin/mariadbd /usr/bin/mariadb"
libraries=$(ldd $programs | grep -o '/[^ ]* (' | tr -d ' (' | sort -u)
mkdir -p /image/bin /image/etc /image/var/lib
cp -rL --parents $programs $libraries /usr/share/mariadb/english /image
mariadb-install-db --no-defaults --force --datadir=/image/var/lib/mysql --innodb-log-file-size=8M
cp /usr/bin/busybox /image/bin
chroot /image /bin/busybox --install -s /bin
install -d -m 1777 /image/tmp /image/run/mysqld
printf 'root:x:0:0::/:/bin/sh\nmysql:x:999:999::/:/bin/sh\n' > /image/etc/passwd
printf '#!/bin/sh -e\nchown -R 999:999 /var/lib/mysql\nexec mariadbd --user=mysql %s\n' \
  '--skip-grant-tables --skip-name-resolve --innodb-log-file-size=8M' > /image/start
chmod +x /image/start
"""
DNSMASQ_SETUP = r"""
mkdir -p usr/bin etc var/lib/misc var/run
printf 'root:x:0:0::/:/usr/bin/sh\nnobody:x:65534:65534::/:\n' > etc/passwd
cp -L /usr/sbin/dnsmasq /bin/busybox usr/bin
cp -L --parents $(ldd /usr/sbin/dnsmasq | grep -o '/[^ ]* (' | tr -d ' (') .
chroot . /usr/bin/busybox --install -s /usr/bin
"""
REDIS = "docker.io/library/redis:8"
# Copies this machine's Redis, BusyBox and their libraries to the current directory.
REDIS_SETUP = r"""
programs="/usr/bin/redis-server /usr/bin/redis-cli /bin/busybox"
mkdir -p usr/bin etc data
cp -L $programs usr/bin
cp -L --parents $(ldd $programs | grep -o '/[^ ]* (' | tr -d ' (' | sort -u) .
chroot . /usr/bin/busybox --install -s /usr/bin
"""
GO = "golang-go golang-k8s-client-go-dev"
# Compiling without optimization and debugging data is quicker.
GO_BUILD = """
export HOME=/root GO111MODULE=off GOPATH=/usr/share/gocode CGO_ENABLED=0 GOGC=400 GOFLAGS=
mount -t proc proc /proc
cd /src
go build -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' -o /program .
"""


class RigError(Exception):
    """A rig could not be built, started or reached."""


def sh(*argv: str | Path, **options) -> str:
    """Run a command in this machine's network, where it can download, and return its output."""
    with isolation.machine_network():
        done = subprocess.run(argv, capture_output=True, text=True, **options)
    if done.returncode != 0:
        command = " ".join(map(str, argv))
        raise RigError(f"{command} failed:\n{done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


@contextmanager
def locked(name: str) -> Iterator[None]:
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


def _cached(name: str, recipe: object, build: Callable[[Path], object]) -> Path:
    part = CACHE / f"{name}-{hashlib.sha256(repr(recipe).encode()).hexdigest()[:12]}"
    with locked(name):
        if not part.exists():
            print(f"building {part} (only this once)", file=sys.stderr)
            partial = part.with_suffix(".partial")
            sh("rm", "-rf", "--one-file-system", partial)
            build(partial)
            partial.rename(part)
    return part


def _mirror() -> list[str]:
    """The Debian mirror that this machine's apt uses. Without one, debootstrap picks its own."""
    if chosen := os.environ.get("EDGEK_DEBIAN_MIRROR"):
        return [chosen]
    if not shutil.which("apt-get"):
        return []
    found = sh("apt-get", "indextargets", "--format", "$(REPO_URI)", "Label: Debian")
    return found.split()[:1]


def _base(suite: str = SUITE) -> Path:
    def build(into: Path) -> None:
        # Its mounts end with the namespace, also if it is interrupted.
        sh("unshare", "--mount", "debootstrap", "--variant=minbase", suite, into, *_mirror())

    return _cached("base", suite, build)


def _debian(into: Path, packages: str, setup: str = "", base: Path | None = None) -> None:
    sh("cp", "-a", base or _base(), into)
    shutil.copyfile("/etc/resolv.conf", into / "etc/resolv.conf")
    script = f"""
        mount -t proc -o ro proc /proc
        printf '#!/bin/sh\\nexit 101\\n' > /usr/sbin/policy-rc.d
        chmod +x /usr/sbin/policy-rc.d
        export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8 TMPDIR=/tmp
        apt-get update -qq
        apt-get install -y -qq --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \\
            {packages}
        apt-get clean
        rm -rf /usr/sbin/policy-rc.d /var/lib/apt/lists/* /usr/share/doc/* /usr/share/locale/*
        {setup}"""
    sh("unshare", "--mount", "--pid", "--uts", "--fork", "chroot", into, "sh", "-ec", script)


def add_python(root: Path) -> None:
    """Install PYTHON below a root file system, as edgek/docs/install.md says."""

    def build(into: Path) -> None:
        with isolation.machine_network():
            install_python(NATIVE, into, PYTHON_PLACE)
        sh("ln", "-sf", "/etc/ssl/certs/ca-certificates.crt", into / "ssl/cert.pem")
        sh(sys.executable, "-m", "compileall", "-qq", "-x", "/test/", into / f"lib/python{PYTHON}")

    name = f"python{PYTHON}"
    sh("cp", "-aT", _cached("python", PYTHON_PLACE, build), f"{root}{PYTHON_PLACE}")
    sh("ln", "-sf", f"{PYTHON_PLACE}/bin/{name}", f"{root}/usr/local/bin/{name}")


def system() -> Path:
    """The root file system of a Debian 13 with systemd, Podman, PYTHON and the servers' clients."""

    def build(into: Path) -> None:
        _debian(into, SYSTEM)
        add_python(into)

    return _cached("system", (SUITE, SYSTEM, PYTHON), build)


def system_with_docker() -> Path:
    """The same with Docker, Compose, mergerfs, bindfs, and a ufw that is switched off."""
    base = system()
    return _cached("docker", (str(base), DOCKER), lambda into: _debian(into, DOCKER, base=base))


def system_with_ssh() -> Path:
    """The same with OpenSSH's server and client."""
    base = system()
    return _cached("sshd", str(base), lambda into: _debian(into, "openssh-server", base=base))


def system_with_network_manager() -> Path:
    """The same with a NetworkManager that is masked."""
    base, mask = system(), "systemctl mask NetworkManager.service"
    return _cached(
        "network-manager", str(base), lambda into: _debian(into, "network-manager", mask, base)
    )


def haproxy() -> Path:
    """Debian 13's HAProxy, made to run on this machine with the libraries of `system`."""
    root = system()

    def build(into: Path) -> None:
        (libraries,) = (path.parent for path in root.glob("usr/lib/*/libc.so.6"))
        loader = libraries / Path(sh("patchelf", "--print-interpreter", program).strip()).name
        shutil.copy(program, into)
        sh("patchelf", "--set-interpreter", loader, into)
        sh("patchelf", "--force-rpath", "--set-rpath", libraries, into)

    program = root / "usr/sbin/haproxy"
    return _cached("haproxy", str(root), build)


def images() -> Path:
    """A folder with the archives that IMAGES names, as `podman save` writes them."""

    def build(into: Path) -> None:
        work = into / "work"
        work.mkdir(parents=True)
        _debian(work / "root", SERVERS, NGINX_SETUP)
        _save(work / "root", IMAGES, into)
        shutil.rmtree(work)

    return _cached("images", (SUITE, SERVERS, IMAGES, NGINX_SETUP), build)


def postgres(major: str = "17", suite: str = SUITE) -> Path:
    """An archive with a small image of a suite's PostgreSQL, under the name of the official one."""
    name, setup = (text.replace("17", major) for text in (POSTGRES, POSTGRES_SETUP))
    config = [line.replace("17", major) for line in POSTGRES_CONFIG]

    def build(into: Path) -> None:
        work = into / "work"
        work.mkdir(parents=True)
        _debian(work / "root", f"postgresql-{major} busybox-static", setup, _base(suite))
        image = (work / "root" / "image").rename(work / "image")
        (image / "entrypoint").write_text(POSTGRES_ENTRYPOINT)
        (image / "entrypoint").chmod(0o755)
        _save(image, {"postgres.tar": (name, "docker-archive", config)}, into)
        shutil.rmtree(work)

    recipe = (suite, name, config, setup, POSTGRES_ENTRYPOINT)
    return _cached("postgres", recipe, build) / "postgres.tar"


def mariadb() -> Path:
    """An archive with a small image of MariaDB, under the name of the official one."""

    def build(into: Path) -> None:
        work = into / "work"
        work.mkdir(parents=True)
        _debian(work / "root", "mariadb-server busybox-static", MARIADB_SETUP)
        image = (work / "root" / "image").rename(work / "image")
        _save(image, {"mariadb.tar": (MARIADB, "docker-archive", MARIADB_CONFIG)}, into)
        shutil.rmtree(work)

    recipe = (SUITE, MARIADB, MARIADB_CONFIG, MARIADB_SETUP)
    return _cached("mariadb", recipe, build) / "mariadb.tar"


def redis() -> Path:
    """An archive with a small image of this machine's Redis, under the name of the official one."""

    def build(into: Path) -> None:
        image = into / "work" / "image"
        image.mkdir(parents=True)
        sh("sh", "-ec", REDIS_SETUP, cwd=image)
        _save(image, {"redis.tar": (REDIS, "docker-archive", ["WORKDIR /data"])}, into)
        shutil.rmtree(image.parent)

    recipe = (REDIS, REDIS_SETUP, sh("redis-server", "--version"))
    return _cached("redis", recipe, build) / "redis.tar"


def dnsmasq() -> Path:
    """An archive with a small image of this machine's dnsmasq."""

    def build(into: Path) -> None:
        image = into / "work" / "image"
        image.mkdir(parents=True)
        sh("sh", "-ec", DNSMASQ_SETUP, cwd=image)
        _save(image, {"dnsmasq.tar": ("localhost/dnsmasq:1", "docker-archive", [])}, into)
        shutil.rmtree(image.parent)

    recipe = (DNSMASQ_SETUP, sh("/usr/sbin/dnsmasq", "--version"))
    return _cached("dnsmasq", recipe, build) / "dnsmasq.tar"


def discovery() -> Path:
    """An archive with an image of Cyclone DDS's tools, Avahi and socat."""
    packages = "cyclonedds-tools avahi-daemon libnss-mdns socat"

    def build(into: Path) -> None:
        image = into / "work" / "image"
        image.parent.mkdir(parents=True)
        _debian(image, packages)
        _save(image, {"discovery.tar": ("localhost/discovery:1", "docker-archive", [])}, into)
        shutil.rmtree(image.parent)

    return _cached("discovery", (SUITE, packages), build) / "discovery.tar"


def go_client() -> Path:
    """fixtures/go-client, built with Debian 13's client-go. The compiled libraries are kept too."""
    source = FIXTURES / "go-client"

    def build(into: Path) -> None:
        root = _cached("go", (SUITE, GO), lambda into: _debian(into, GO))
        shutil.rmtree(root / "src", ignore_errors=True)
        shutil.copytree(source, root / "src")
        sh("unshare", "--mount", "--pid", "--fork", "chroot", root, "sh", "-ec", GO_BUILD)
        (root / "program").rename(into)

    texts = [file.read_text() for file in sorted(source.glob("*.go"))]
    return _cached("go-program", (SUITE, GO, GO_BUILD, texts), build)


def _save(root: Path, archives: dict[str, tuple[str, str, list[str]]], into: Path) -> None:
    """Write archives of images whose one layer is `root`. Temporary files go beside `root`."""
    work = root.parent
    sh("tar", "-C", root, "--exclude=./dev/*", "-cf", work / "layer.tar", ".")
    with tempfile.TemporaryDirectory(prefix="rig", dir="/run") as run:
        podman = ["podman", "--root", work / "storage", "--runroot", run, "--tmpdir", run]
        podman += ["--storage-driver=vfs", "--events-backend=none", "--cgroup-manager=cgroupfs"]
        for archive, (name, kind, instructions) in archives.items():
            has_path = any(line.startswith("ENV PATH=") for line in instructions)
            path = [] if has_path else ["ENV PATH=/usr/sbin:/usr/bin"]  # Docker takes the first.
            changes = [f"--change={line}" for line in (*path, *instructions)]
            sh(*podman, "import", *changes, work / "layer.tar", name)
            sh(*podman, "save", "--format", kind, "-o", into / archive, name)


def _pip() -> Path:
    venv = _cached("pip", sys.version, lambda into: sh(sys.executable, "-m", "venv", into))
    return venv / "bin" / "python"


def dependencies(system_python: str = SYSTEM_PYTHON) -> Path:
    """A folder with the wheels that building and installing this tree and the releases need."""
    texts = {(ROOT / "pyproject.toml").read_text(): PYTHON}
    for commit in release.COMMITS if release.is_available() else ():
        texts[sh("git", "-C", ROOT, "show", f"{commit}:pyproject.toml")] = system_python
    wanted = []
    for text, python in texts.items():
        project = tomllib.loads(text)
        building = [*project["build-system"]["requires"], "wheel"]  # for an older setuptools
        wanted.append((python, [*project["project"]["dependencies"], *building]))

    def build(into: Path) -> None:
        for python, requirements in wanted:
            download = ["download", "--only-binary=:all:", f"--python-version={python}"]
            sh(_pip(), "-m", "pip", *download, "-d", into, *requirements)

    return _cached("dependencies", wanted, build)


def _tree_files(*paths: str) -> list[str]:
    """List the files that git does not ignore. An unpacked archive borrows an empty repository."""
    listing = ("ls-files", "-z", "-co", "--exclude-standard", *paths)
    if (ROOT / ".git").exists():
        return sh("git", "-C", ROOT, *listing).split("\0")
    with tempfile.TemporaryDirectory() as empty:
        sh("git", "init", "--bare", empty)
        return sh("git", "-C", ROOT, f"--git-dir={empty}", "--work-tree=.", *listing).split("\0")


def pack_working_tree(archive: Path) -> None:
    """Write a tar file of what `git add -A` would leave in the index."""
    with tarfile.open(archive, "w") as tar:
        for name in _tree_files():
            if name and os.path.lexists(ROOT / name):
                tar.add(ROOT / name, name, recursive=False)


def tree_digest(*paths: str) -> str:
    """Return a hash of the working tree's files below these paths."""
    digest = hashlib.sha256()
    for name in sorted(name for name in _tree_files(*paths) if (ROOT / name).is_file()):
        digest.update(name.encode() + (ROOT / name).read_bytes())
    return digest.hexdigest()


def remove_old(name: str) -> None:
    """Remove the parts of this name that were built over a day ago, for earlier trees."""
    for old in CACHE.glob(f"{name}-*"):
        if time.time() - old.stat().st_mtime > KEPT_S:
            shutil.rmtree(old)


def wheel() -> Path:
    """The working tree's wheel. It is built once for each tree, from a copy of it."""

    def build(into: Path) -> None:
        remove_old("wheel")
        with tempfile.TemporaryDirectory() as temporary:
            archive, tree = Path(temporary, "tree.tar"), Path(temporary, "tree")
            pack_working_tree(archive)
            tree.mkdir()
            sh("tar", "-C", tree, "-xf", archive)
            offline = ["--no-index", "--find-links", dependencies()]
            sh(_pip(), "-m", "pip", "wheel", "--no-deps", *offline, "-w", into, tree)

    digest = tree_digest("edgek", "systemd", "pyproject.toml", "README.md", "LICENSE")
    return next(_cached("wheel", digest, build).glob("edgek-*.whl"))


def one_file(arch: str = "") -> Path:
    """The working tree's one file, by default for this machine. It is built once for each tree."""
    arch = arch or sh("dpkg", "--print-architecture").strip()
    digest = tree_digest("edgek", "systemd", "scripts/build", "scripts/lib", "pyproject.toml")

    def build(into: Path) -> None:
        remove_old(f"file-{arch}")
        sh(ROOT / "scripts/build", arch, "--cached", "--file-only", "--into", into)

    return next(_cached(f"file-{arch}", digest, build).glob(f"edgek-*-{arch}"))


def runtime(arch: str) -> Path:
    """What scripts/build downloads for an architecture, in that script's own cache."""
    with isolation.machine_network():
        return build_runtime(arch, cached=True)


def parts_of(tier: str) -> list[Callable[[], object]]:
    """Return the functions that build what the tests of a tier need."""
    # These import this module.
    from tests.installed.harness import bare, environments
    from tests.site.images import fill_cache as site

    architectures = ("amd64", "arm64")
    stories = [system, dependencies, redis, images, postgres, environments.current_environment]
    stories += [functools.partial(runtime, arch) for arch in architectures]
    stories += [system_with_docker, system_with_ssh, functools.partial(bare.system, 13)]
    stories += [mariadb, wheel]
    if release.is_available():
        stories.append(environments.released_environment)
    long = [go_client, haproxy, dnsmasq, discovery, site, functools.partial(bare.system, 12)]
    long.append(system_with_network_manager)
    long += [functools.partial(one_file, arch) for arch in architectures]
    # The first tier's hosts run only the sample, whose image they make themselves.
    return {"first": [], "stories": stories, "long": stories + long}[tier]


def fill(tier: str) -> None:
    """Build the parts of the tier "first", "stories" or "long", two at a time.

    Built by a test, a part would starve the hosts of other tests."""
    parts = parts_of(tier)
    if privileges.lacking() or not shutil.which("debootstrap"):
        return  # The tests that need them are skipped.
    with ThreadPoolExecutor(2) as pool:
        for built in [pool.submit(part) for part in parts]:
            if error := built.exception():
                print(f"{error}\nThe tests that need this will try again.", file=sys.stderr)
