"""The agent's settings, with their defaults and help texts.

`edgek/agent/configload.py` reads them from these sources, of which a later one wins: the defaults,
`/etc/edgek/agent.toml`, EDGEK_* environment variables, and the flags of `edgek agent`.
"""

from __future__ import annotations

from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING

from edgek.util.classes import field, frozen

if TYPE_CHECKING:
    from edgek.util.net.outbound import Proxy


GOSSIP_PRESETS = ("lan", "wan", "local")  # the values of `gossip_preset`, in any case


class Encryption(Enum):
    """Values of `network_encryption`."""

    OFF = "off"
    AUTO = "auto"
    WIREGUARD = "wireguard"
    REQUIRE = "require"

    @property
    def is_always_on(self) -> bool:
        """Whether the host has a WireGuard device even if no peer needs one."""
        return self in (Encryption.WIREGUARD, Encryption.REQUIRE)


def setting[T](default: T, words: str, *, empty: str = "", secret: bool = False) -> T:
    """Declares a setting. `words` is its help text, in whole sentences that stand alone.

    `empty` describes the default when that is "" or ()."""
    made: T = field(default=default, repr=not secret, metadata={"words": words, "empty": empty})
    return made


@frozen(kw_only=True)
class Config:
    # --- who and where -----------------------------------------------------------------
    node_name: str = field(
        metadata={
            "words": "The name of this node. Pods are bound to it.",
            "empty": "the host's name at its first start",
        }
    )
    node_name_stated: bool = False  # True if the user set node_name; it is not a setting
    open_ranges: tuple[str, ...] = ()  # which of the two ranges the user did not set; not a setting
    joined: bool = False  # True if the member list comes from other hosts; not a setting
    state_dir: Path = setting(
        Path("/var/lib/edgek"),
        "The directory for the store, logs and volumes. The agent's user must own it.",
    )
    run_dir: Path = setting(
        Path("/run/edgek"),
        "The directory for the API socket and for pod files that last until the next boot.",
    )
    manifests_dir: Path = setting(
        Path("/etc/edgek"),
        "The agent applies the *.yaml, *.yml and *.json manifests in this directory.",
    )
    socket_group: str = setting("edgek", "Members of this group may use the API.")

    # --- network -----------------------------------------------------------------------
    node_ip: str = setting(
        "",
        "Other hosts reach this host at this address.",
        empty="the address that a join chose, or else the source address of the default route",
    )
    pod_cidr: str = setting(
        "10.42.0.0/16",
        "Pods get their addresses from this range. It must be the same on every host. If it is not "
        "set, a new cluster avoids the host's networks, and a host that joins takes the cluster's.",
    )
    node_pod_prefix: int = setting(
        24, "The prefix length of each node's part of the pod range. 24 gives 254 addresses."
    )
    service_cidr: str = setting(
        "10.43.0.0/16",
        "Services get their addresses from this range. It must be the same on every host. If it is "
        "not set, it is chosen as the pod range is.",
    )
    ipv6_prefix: str = setting(
        "fd65:6467:6b::/96",
        "The /96 prefix of pod and Service IPv6 addresses. It must be the same on every host. An "
        "empty value turns IPv6 off.",
    )
    dns_ip: str = setting(
        "",
        "The address of the cluster's DNS server.",
        empty="the tenth address of the Service range",
    )
    # High ports are used because binding 53, 80 or 443 needs a capability.
    dns_port: int = setting(
        5533, "The DNS server listens on this port. Port 53 of its address is redirected here."
    )
    http_port: int = setting(
        5542,
        "The ingress proxy listens for HTTP on this port, to which `ingress_http_port` leads.",
    )
    https_port: int = setting(
        5543,
        "The ingress proxy listens for HTTPS on this port, to which `ingress_https_port` leads.",
    )
    ingress_http_port: int = setting(80, "Routes answer HTTP on this port of the host.")
    ingress_https_port: int = setting(443, "Routes answer HTTPS on this port of the host.")
    ingress_trusted_proxies: tuple[str, ...] = setting(
        (),
        "The ingress proxy believes the X-Forwarded-For and X-Forwarded-Proto headers of clients "
        "with these addresses or ranges.",
        empty="none",
    )
    ingress_header_bytes_max: int = setting(
        15_360,
        "The ingress proxy accepts about this many bytes of headers in a request or answer. "
        "Each busy connection takes twice that much memory.",
    )
    dns_upstream: tuple[str, ...] = setting(
        (),
        "These DNS servers resolve names outside the cluster.",
        empty="the servers in /etc/resolv.conf",
    )
    http_proxy: str = setting(
        "",
        "Pulls, tag checks, git, certificates, notifications and backups go through this HTTP "
        "proxy, for example http://proxy.lan:3128.",
        empty="none",
        secret=True,
    )
    no_proxy: tuple[str, ...] = setting(
        (),
        "These domains, addresses and ranges are reached without `http_proxy`, as members, pods "
        "and Services are.",
        empty="none",
    )
    cluster_domain: str = setting("cluster.local", "The DNS names of Services end in this domain.")
    node_port_min: int = setting(30000, "The lowest port that a NodePort may use.")
    node_port_max: int = setting(32767, "The highest port that a NodePort may use.")
    lb_pool: tuple[str, ...] = setting(
        (),
        "LoadBalancer Services get their addresses from these ranges, for example "
        "192.0.2.200-192.0.2.209, 192.0.2.8/29 or 2001:db8::200/124.",
        empty="none",
    )
    gossip_port: int = setting(
        7946, "Hosts detect each other with encrypted gossip on this UDP and TCP port."
    )
    peer_port: int = setting(7373, "Hosts join and replicate over mutual TLS on this TCP port.")
    api_port: int = setting(
        6443,
        "Users and pods reach the API over TLS on this TCP port. It is open only while a User "
        "or a ServiceAccount exists, a pod has a token, or a dashboard link is in use. Use the "
        "same port on every host.",
    )
    discovery: bool = setting(
        False,
        "If true, this host answers `edgek discover` on the UDP port after the gossip port. This "
        "reveals its name to the local network. Joining works without it.",
    )
    witness: bool = setting(
        False,
        "If true, this host stores objects and votes but runs no pods. Use it as the third host "
        "beside two others.",
    )
    settle_s: float = setting(
        1.0, "How long membership must be stable before controllers take over objects."
    )
    restart_believed_s: float = setting(
        60.0,
        "How long other hosts wait for an agent that was stopped cleanly. Until then its pods "
        "stay in Services and are not replaced. Use whole seconds from 0 to 600.",
    )
    gossip_preset: str = setting(
        "lan", "How soon a silent host counts as unreachable: lan, wan or local."
    )
    # The default spares private networks: encryption adds 60 bytes to each packet, and at line rate
    # it takes most of a small board's processor.
    network_encryption: str = setting(
        "auto",
        "Which pod traffic between hosts is encrypted: with auto what crosses a public network, "
        "with wireguard also that to each other host that uses WireGuard, with require all, and "
        "with off none.",
    )
    # wg-quick's 51820 may be taken.
    wireguard_port: int = setting(51871, "WireGuard listens on this UDP port, on every address.")
    network: bool = setting(
        True, "If false, there is no pod network and there are no Services. This is for tests."
    )

    # --- fencing -----------------------------------------------------------------------
    # Kubernetes' leader election also uses 15 s. A shorter lease fails over sooner (after the lease
    # plus 11%), but stops pods in shorter outages (from half a lease on).
    lease_s: float = setting(
        15.0,
        "The length of the lease under which a pod with onPartition: witness runs. It is read "
        "only when the cluster's first voter list is created.",
    )

    # --- podman ------------------------------------------------------------------------
    podman_socket: Path = setting(
        Path("/run/user/0/podman/podman.sock"),
        "The socket of the Podman service of the agent's user.",
    )
    podman_spawn: bool = setting(
        False, "If true, the agent starts the Podman service itself, without systemd."
    )
    # edgek.service sets false: the user manager starts the helper, outside the agent's sandbox.
    exec_spawn: bool = setting(
        True, "If true, the agent starts the helper for exec and probes itself, without systemd."
    )
    # Each call takes a thread. 4 to 8 measured best.
    podman_calls_max: int = setting(6, "The maximum number of concurrent calls to Podman.")
    podman_timeout_s: float = setting(
        30.0, "Podman counts as unavailable when a call takes longer than this."
    )
    # More pulls make all of them slow on a thin link or an SD card. A stalled pull does not count.
    image_pulls_max: int = setting(2, "The maximum number of concurrent image pulls.")
    grants_file: Path = setting(
        Path("/var/lib/edgek-install/grants.json"),
        "The agent follows the grants in this file. `edgek host` writes only the default one.",
    )
    privileged_pods: bool = setting(
        False,
        "If true, containers may set `privileged`. They stay rootless, but get every capability, "
        "the agent user's devices and no seccomp filter.",
    )
    host_network_pods: bool = setting(
        False,
        "If true, pods may set `hostNetwork`. Such a pod can reach the host's loopback services, "
        "and no NetworkPolicy applies to it.",
    )
    host_paths_exposed: tuple[str, ...] = setting(
        (),
        "Pods may mount these paths and everything below them, although they hold files of edgek, "
        "Podman or other pods. Such a pod may be able to take over the cluster.",
        empty="none",
    )
    # The defaults are those of the kubelet.
    image_gc_high_percent: int = setting(
        85, "Unused images are removed when disk usage reaches this percentage. 100 turns this off."
    )
    image_gc_low_percent: int = setting(
        80, "Removal of unused images stops when disk usage falls to this percentage."
    )
    image_age_min_s: float = setting(
        120.0, "An unused image is not removed until it has been on the host for this long."
    )
    images_pinned: tuple[str, ...] = setting(
        (),
        "This host never removes these images. Use the names that `edgek get node -o yaml` shows.",
        empty="none",
    )
    registry_mirrors: tuple[str, ...] = setting(
        (),
        "These mirrors are tried in order before their registry, for example "
        "docker.io=mirror.lan:5000.",
        empty="none",
    )
    registries_insecure: tuple[str, ...] = setting(
        (),
        "These registries may use plain HTTP or an unverified certificate, for example "
        "registry.lan:5000. Anyone on the network path can then replace their images.",
        empty="none",
    )
    registry_cas: tuple[str, ...] = setting(
        (),
        "These PEM files hold the CA certificates of registries, for example "
        "registry.lan:5000=/etc/edgek/ca.crt.",
        empty="none",
    )
    devices: tuple[str, ...] = setting(
        (),
        "Containers may request these devices by class in their limits, for example "
        "edgek.dev/serial=/dev/ttyUSB*. The agent's user must be able to open them. "
        "`edgek host device` needs neither this setting nor that right.",
        empty="none",
    )
    podman_storage: tuple[str, ...] = setting(
        (),
        "These extra flags, such as --root and --runroot, are passed to Podman when the agent "
        "starts it itself.",
        empty="none",
    )

    # --- limits ------------------------------------------------------------------------
    # An apply of 10,000 objects is 4 MB.
    body_bytes_max: int = setting(
        8 << 20, "The maximum size of an API request and of a manifest file, in bytes."
    )
    transfer_bandwidth: str = setting(
        "",
        "All transfers of images, volumes and backups from and to this host share this many bytes "
        "a second, for example 500k or 10Mi.",
        empty="unlimited",
    )
    # Each costs about 20 kB.
    connections_max: int = setting(256, "The maximum number of concurrent API connections.")
    idle_timeout_s: float = setting(
        60.0, "An API connection is closed after it has been idle for this long."
    )
    watch_buffer_events_max: int = setting(
        4096, "This many changes are buffered for a slow watcher. Beyond that it must list again."
    )
    write_queue_max: int = setting(
        4096, "This many writes may wait for the disk. Further writes are refused with 429."
    )
    # Each costs about 1.5 kB of disk.
    log_revisions_kept: int = setting(
        20_000, "This many changes are kept for watchers that reconnect."
    )
    events_kept_max: int = setting(1000, "This node keeps at most this many Events.")
    status_flush_s: float = setting(
        900.0, "Status is written to disk at least this often. A crash loses newer status changes."
    )
    # This stops a fork bomb, if the kernel has the pids controller.
    container_pids_max: int = setting(
        2048, "The maximum number of processes and threads in one container."
    )
    # Logs are kept for a container's last two runs, 60 MiB in all. The kubelet's five files are too
    # many for 50 containers on a 16 GB card.
    container_log_bytes_max: int = setting(
        10 << 20, "A container's log file is rotated at this size, in bytes."
    )
    container_log_files_max: int = setting(
        3, "This many log files are kept for each run of a container."
    )
    memory_reserved_bytes: int = setting(
        256 << 20, "This many bytes of memory are reserved for the system and not offered to pods."
    )
    memory_available_min_bytes: int = setting(
        100 << 20, "The host is short of memory when fewer than this many bytes are available."
    )
    shutdown_grace_s: float = setting(
        600.0,
        "When the host shuts down, pods get their own grace periods, but at most this long in all.",
    )
    pods_max: int = setting(110, "The maximum number of pods on this node.")

    # --- backups -----------------------------------------------------------------------
    backup_schedule: str = setting(
        "",
        "This host backs up the cluster on this cron schedule, in UTC, for example @daily.",
        empty="no scheduled backups",
    )
    backup_dir: str = setting(
        "", "Scheduled backups go into this directory, which must exist.", empty="none"
    )
    backup_passphrase_file: str = setting(
        "", "This file has the passphrase of scheduled backups.", empty="none"
    )
    backup_keep: int = setting(7, "This many complete scheduled backups are kept.")
    backup_volumes: bool = setting(True, "Scheduled backups include the data in volumes.")

    # --- back-off ----------------------------------------------------------------------
    restart_backoff_s: float = setting(
        10.0, "The delay before the second restart of a container. The first restart is immediate."
    )
    restart_backoff_max_s: float = setting(
        300.0,
        "The longest delay between restarts of a container. The delay doubles up to this, and "
        "resets after the container has run for 10 minutes.",
    )
    pull_backoff_max_s: float = setting(
        300.0, "The longest delay between attempts to pull an image."
    )

    def proxy(self) -> Proxy | None:
        """Return `http_proxy`, with the exceptions that follow from the settings alone."""
        if not self.http_proxy:
            return None
        from edgek.util.net import outbound

        names = self.node_name, self.cluster_domain, "svc"
        addresses = self.node_ip, self.pod_cidr, self.service_cidr, self.ipv6_prefix
        return outbound.parse(self.http_proxy, self.no_proxy).bypassed_by((*names, *addresses))

    @property
    def exec_socket(self) -> Path | None:
        """The socket where the user manager listens, or None if the agent starts the helper."""
        runtime = self.podman_socket.parent.parent
        return None if self.exec_spawn else runtime / "edgek" / "exec.sock"

    @property
    def dns_address(self) -> str:
        """Where pods reach the name server, and on another port the API."""
        from ipaddress import IPv4Network  # Most commands do without it.

        return self.dns_ip or str(IPv4Network(self.service_cidr, strict=False)[10])

    @property
    def encryption(self) -> Encryption:
        return Encryption(self.network_encryption)

    @property
    def socket(self) -> Path:
        return self.run_dir / "edgek.sock"

    @property
    def images_incoming(self) -> Path:
        return self.state_dir / "images-incoming"  # layers on their way from other hosts

    @property
    def fencer_socket(self) -> Path:
        return self.run_dir / "fencer" / "fencer.sock"  # of edgek-fencer.service
