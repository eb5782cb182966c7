"""Lists all that pods can leave behind on an installed host."""

from __future__ import annotations

from tests.installed.harness.host import AS_EDGEK, PATIENCE_S, Host
from tests.support.polling import until_equal

MANAGER = "/sys/fs/cgroup/user.slice/user-$(id -u edgek).slice/user@$(id -u edgek).service"
PAUSE = "$(cat /run/user/$(id -u edgek)/libpod/tmp/pause.pid)"
STORE = "/var/lib/edgek/.local/share/containers/storage"
MOUNTS = f"cut -d' ' -f2 /proc/{PAUSE}/mounts | grep -E '/(sandboxes|merged|userdata|pods)(/|$)'"
# These are all there is to see of a host without Podman's service.
OF_THE_KERNEL = {
    "processes": "grep -lE 'libpod-|edgek_pod_' /proc/[0-9]*/cgroup; pgrep -ax 'conmon|crun|runc'",
    "namespaces": 'lsns -nt net -o NS | grep -vx " *$(stat -Lc %i /proc/1/ns/net)"',
    "links": "ip -o link show type veth | grep -v ' eth0@'",
    "routes": "ip -o route show table all root 10.42.0.0/16 scope link | grep -v broadcast",
}
_OF_PODMAN = {
    "containers": f"{AS_EDGEK} podman ps --all --external --format '{{{{.Names}}}}'",
    "Podman's pods": f"{AS_EDGEK} podman pod ps --quiet",
    "folders of containers": f"ls {STORE}/overlay-containers | grep -v '^containers\\|^volatile'",
    "mounts": MOUNTS,
    "cgroups": f"find {MANAGER} -name 'libpod-*'",
    "markers": "ls /run/edgek/cleanups",
    "sandboxes": "ls /run/edgek/sandboxes",
    "folders of pods": "find /run/edgek/pods /var/lib/edgek/pods -mindepth 1 -maxdepth 1"
    " ! -name ended",  # That one has the end of their logs.
}


def lines(host: Host, script: str) -> list[str]:
    return host.attempt(f"set +e; {script}").stdout.splitlines()


def remains(host: Host, questions: dict[str, str] = OF_THE_KERNEL | _OF_PODMAN) -> dict[str, list]:
    """Return the kinds of which the host has something."""
    found = {kind: lines(host, script) for kind, script in questions.items()}
    return {kind: some for kind, some in found.items() if some}


def assert_nothing_remains(host: Host) -> None:
    until_equal(lambda: remains(host), {}, PATIENCE_S)


def slices(host: Host) -> list[str]:
    return lines(host, f"ls {MANAGER}/user.slice | grep edgek_pod")


def light_pods(host: Host) -> list[str]:
    """Return the pod's name for each running container of a light pod."""
    name = "'{{index .Labels \"io.edgek.pod\"}}'"
    light = "--filter label=io.edgek.sandbox"
    return sorted(host.run(f"{AS_EDGEK} podman ps {light} --format {name}").split())
