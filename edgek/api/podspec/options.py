"""The annotations of a pod for what Kubernetes has no field for. Docker offers most of it.

Each value is a list with commas. `pods/options` carries them out.

The manual has the common ones. DOCKER_DEFAULTS also makes / the home of an unknown user, and gives
a filled volume the image's mode and owner. HEALTHCHECK makes the image's check the readiness probe
of a container that has none, and a 0 among its CHECK_SETTINGS keeps the image's value. HOSTNAME
allows dots, capitals and a domain. RESTART is Docker's rule, under which a completed pod counts as
available. In ULIMITS, -1 is no limit. With ONE_OFF, a bare pod's only container starts when a
client attaches, and `remove` deletes the pod after its exit. With NO_LOG, a container's output is
not stored. With OWN_DNS, the cluster's name server leaves outside names to those of `dnsConfig`.
With PROBE_VARIABLES, `$(NAME)` in a probe's command may also be a variable from a Secret.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from edgek.api.machinery.fields import did_you_mean
from edgek.api.machinery.rules import Findings, show
from edgek.api.meta import StrMap
from edgek.api.podspec import hooks
from edgek.api.podspec.spec import PodSpec

DEPENDS_ON = "edgek.dev/depends-on"
DOCKER_DEFAULTS = "edgek.dev/docker-defaults"
EXISTING_PATHS = "edgek.dev/existing-paths"  # hostPath volumes whose paths are never created
FILL_VOLUMES = "edgek.dev/fill-volumes"
HEALTHCHECK = "edgek.dev/healthcheck"
HOST_NAMES = "edgek.dev/host-names"
HOSTNAME = "edgek.dev/hostname"
INIT = "edgek.dev/init"
NO_LOG = "edgek.dev/no-log"
ONE_OFF = "edgek.dev/one-off"
OWN_DNS = "edgek.dev/own-dns"
PROBE_VARIABLES = "edgek.dev/probe-variables"
RESTART = "edgek.dev/restart"
STOP = "edgek.dev/stop"  # on a Compose pod that is stopped and kept; never in a template
ULIMITS = "edgek.dev/ulimits"
USERS = "edgek.dev/users"
VOLUME_FEATURES = "edgek.dev/volume-features"
FEATURES_FILE = "/.edgek-volumes.json"  # At the top, its mount point cannot be in a volume.
# These host paths hold none of a service's data, so they do not tie it to a host.
ON_EVERY_HOST = re.compile(
    r"/(dev|proc|sys|lib/modules|usr/share/zoneinfo|etc/(localtime|timezone))(/|$)"
)
COMPOSE_PROJECT = "edgek.dev/compose-project"  # a label of all objects of a Compose project
COMPOSE_SERVICE = "edgek.dev/compose-service"  # a label; such a pod expects VOLUMEs to be kept
COMPOSE_RUN = "edgek.dev/compose-run"  # a label of the pod of `compose run`, with its service
REPLICAS_BEFORE_STOP = "edgek.dev/replicas-before-stop"  # on a workload that `stop` has scaled
# On a project's workload, one on each line: the folders whose grants it lacked when it was applied.
COMPOSE_UNGRANTED = "edgek.dev/compose-ungranted"

RESTART_RULE = r"unset|no|always|on-failure(?::[1-9]\d{0,5})?"
CHECK_SETTINGS = ("interval", "timeout", "retries", "start_period", "start_interval")
_CHECK = ":".join([r"(\d{1,6})"] * len(CHECK_SETTINGS))
DNS_NAME = r"[a-z0-9_-]{1,63}(?:\.[a-z0-9_-]{1,63})*"
_NAME, _AMOUNT = r"([a-z0-9-]+)", r"(-1|\d{1,18})"
_ID = r"(?:0|[1-9]\d{0,9}|[A-Za-z_][\w.-]*)"
_LIMIT = (
    "(as|core|cpu|data|fsize|memlock|msgqueue|nice|nofile|nproc|rss|rtprio|rttime|sigpending|stack)"
)
# The pattern of an entry, an example, and what its first group names in the pod.
FORMS: Mapping[str, tuple[str, str, str]] = {
    DEPENDS_ON: (f"{_NAME}:{_NAME}=(started|healthy|completed)", "web:db=healthy", "container"),
    DOCKER_DEFAULTS: (_NAME, "web", "container"),
    EXISTING_PATHS: (_NAME, "data", "volume"),
    FILL_VOLUMES: (_NAME, "data", "volume"),
    HEALTHCHECK: (f"{_NAME}={_CHECK}", "web=30:0:0:60:0", "container"),
    HOST_NAMES: (f"({DNS_NAME})", "host.docker.internal", ""),
    HOSTNAME: (r"(\w[\w.-]{0,63})(?:/(\w[\w.-]{0,187}))?", "mail/example.org", ""),
    INIT: (_NAME, "web", "container"),
    NO_LOG: (_NAME, "web", "container"),
    ONE_OFF: ("(keep|remove)", "keep", ""),
    OWN_DNS: ("(true)", "true", ""),
    PROBE_VARIABLES: (_NAME, "web", "container"),
    RESTART: (f"{_NAME}=({RESTART_RULE})", "web=on-failure:3", "container"),
    ULIMITS: (f"{_NAME}:{_LIMIT}={_AMOUNT}:{_AMOUNT}", "web:nofile=1024:4096", "container"),
    USERS: (f"{_NAME}=({_ID}(?::{_ID})?)", "web=www-data:www-data", "container"),
    VOLUME_FEATURES: (_NAME, "web", "container"),
}


def listed(annotations: StrMap, key: str) -> list[str]:
    return [entry.strip() for entry in annotations[key].split(",")] if annotations.get(key) else []


def entries(annotations: StrMap, key: str) -> list[tuple[str, ...]]:
    """Return the parts of each valid entry. An older agent may have stored invalid ones."""
    found = (re.fullmatch(FORMS[key][0], entry, re.ASCII) for entry in listed(annotations, key))
    return [match.groups() for match in found if match]


def user_named(annotations: StrMap, container: str) -> str:
    return next((user for of, user in entries(annotations, USERS) if of == container), "")


def restart_rule(annotations: StrMap, container: str) -> str:
    return next((rule for of, rule in entries(annotations, RESTART) if of == container), "always")


def validate(found: Findings, path: str, annotations: StrMap, spec: PodSpec) -> None:
    if ONE_OFF in annotations and (spec.restart_policy != "Never" or len(spec.every_container) > 1):
        found.bad(f"{path}[{ONE_OFF}]", "it needs restartPolicy Never and a single container")
    hooks.validate(found, path, annotations, spec)
    for key, (pattern, example, what) in FORMS.items():
        for entry in listed(annotations, key):
            names = [it.name for it in (spec.volumes if what == "volume" else spec.every_container)]
            if not (match := re.fullmatch(pattern, entry, re.ASCII)):
                found.bad(f"{path}[{key}]", f"expected entries like {example}, got {show(entry)}")
            elif what and match[1] not in names:
                message = f"the pod has no {what} named {show(match[1])}"
                found.bad(f"{path}[{key}]", message, did_you_mean(match[1], names))
