"""The site's images, which behave as the usual images of their programs do.

Each has three layers: Debian, its packages, and its files in fixtures/site/images.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

from tests.installed.harness import cache
from tests.site import layers
from tests.site.layers import Layer
from tests.support.paths import ROOT

FIXTURES = ROOT / "fixtures/site"
ENVIRONMENT = ("PATH=/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin", "LANG=C.UTF-8")


@dataclass(frozen=True)
class Recipe:
    tag: str
    packages: str
    command: str
    port: int
    account: str = ""  # The name of user and group 999.
    user: str = ""
    environment: tuple[str, ...] = ()
    volumes: tuple[str, ...] = ()
    stop_signal: str = "SIGTERM"


@dataclass(frozen=True)
class Image:
    config: dict[str, object]
    layers: list[Layer]


RECIPES = {
    "caddy": Recipe(
        tag="2",
        packages="caddy",
        command="caddy run --config /etc/caddy/Caddyfile",
        port=80,
        environment=("XDG_DATA_HOME=/data", "XDG_CONFIG_HOME=/config"),
    ),
    "miniflux": Recipe(
        tag="2",
        packages="miniflux postgresql-client-17",
        command="miniflux",
        port=8080,
        user="65534",
        environment=("LISTEN_ADDR=0.0.0.0:8080",),
    ),
    "photos": Recipe(
        tag="1",
        packages="busybox",
        command="busybox httpd -f -p 8080 -h /srv",
        port=8080,
    ),
    "postgres": Recipe(
        tag="17",
        packages="postgresql-17",
        command="postgres",
        port=5432,
        account="postgres",
        environment=("PGDATA=/var/lib/postgresql/data",),
        volumes=("/var/lib/postgresql/data",),
        stop_signal="SIGINT",
    ),
    "wordpress": Recipe(
        tag="6",
        packages=(
            "wordpress wordpress-theme-twentytwentyfive apache2 libapache2-mod-php php-mysql "
            "php-xml"
        ),
        command="apache2 -DFOREGROUND",
        port=80,
        volumes=("/var/www/html",),
        stop_signal="SIGWINCH",
    ),
    "mariadb": Recipe(
        tag="11",
        packages="mariadb-server",
        command="mariadbd",
        port=3306,
        account="mysql",
        volumes=("/var/lib/mysql",),
    ),
    "transmission": Recipe(
        tag="4",
        packages="transmission-daemon s6",
        command="s6-svscan /run/service",
        port=9091,
        volumes=("/config",),
    ),
}


def fill_cache() -> None:
    for name in RECIPES:
        build(name)
    backup_programs()


def backup_programs() -> Layer:
    """Return the files of restic and ssh, which the hosts' system lacks."""
    return layers.of_packages("restic openssh-client")


def build(name: str, before_start: str = "") -> Image:
    """Return an image with a new digest, which runs a shell script before each start if given."""
    recipe = RECIPES[name]
    files = _files(name)
    entrypoint = ["/entrypoint"] if "entrypoint" in files else []
    if before_start:
        files["before-start"] = f'#!/bin/sh -e\n{before_start}\nexec "$@"\n'
        entrypoint.insert(0, "/before-start")
    stack = [layers.base(), layers.of_packages(recipe.packages), layers.of_files(files)]
    config = {
        "created": datetime.now(UTC).isoformat(),
        "architecture": cache.sh("dpkg", "--print-architecture").strip(),
        "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": [layer.digest for layer in stack]},
        "history": [{"created_by": part} for part in ("Debian", recipe.packages, "files")],
        "config": {
            "Entrypoint": entrypoint,
            "Cmd": recipe.command.split(),
            "Env": [*ENVIRONMENT, *recipe.environment],
            "User": recipe.user,
            "ExposedPorts": {f"{recipe.port}/tcp": {}},
            "Volumes": {path: {} for path in recipe.volumes},
            "StopSignal": recipe.stop_signal,
        },
    }
    return Image(config, stack)


def _files(name: str) -> dict[str, str]:
    folder = FIXTURES / "images" / name
    found = (path for path in folder.rglob("*") if path.is_file())
    files = {str(path.relative_to(folder)): path.read_text() for path in found}
    ids = {"root": 0, "www-data": 33, "nobody": 65534}
    if account := RECIPES[name].account:
        ids[account] = 999
    files["etc/passwd"] = "".join(f"{user}:x:{n}:{n}::/:/bin/sh\n" for user, n in ids.items())
    files["etc/group"] = "".join(f"{user}:x:{n}:\n" for user, n in ids.items())
    return files
