"""Generates the text of a pod's /etc/resolv.conf and /etc/hosts.

Podman rejects `--dns` for pods whose network it did not create, so `prepare` writes and mounts
these files.

Source: resolv.conf(5), hosts(5); k8s.io/kubernetes/pkg/kubelet/network/dns and kubelet_pods.go
(hostsFileContent, GeneratePodHostNameAndDomain).
"""

from __future__ import annotations

from edgek.api.machinery.dualstack import parse_address
from edgek.api.pod import Pod, PodDNSConfig
from edgek.api.podspec.options import HOSTNAME, entries
from edgek.api.podspec.validation_names import is_word
from edgek.errors import ConfigError
from edgek.util.classes import frozen

# The resolver's own bounds where Kubernetes has them too; glibc before 2.26 reads only six.
SEARCH_DOMAINS_MAX = 32
SEARCH_BYTES_MAX = 2048
NAMESERVERS_MAX = 3  # the resolver ignores further ones (MAXNS)
HOSTNAME_CHARACTERS_MAX = 63  # one DNS label; longer pod names are cut as kubelet does
KERNEL_NAME_CHARACTERS_MAX = 64  # __NEW_UTS_LEN
NODE_FILE_BYTES_MAX = 1 << 20  # of the node's own files; more is not read


@frozen
class Resolv:
    """What a resolv.conf says."""

    nameservers: tuple[str, ...] = ()
    searches: tuple[str, ...] = ()
    options: tuple[str, ...] = ()

    @property
    def local_only(self) -> bool:
        """Every nameserver is a loopback address: useless inside a pod's own network."""
        return all(_is_loopback(n) for n in self.nameservers)


def hostname(pod: Pod) -> str:
    """What the pod calls itself: spec.hostname, else its name."""
    return (pod.spec.hostname or pod.metadata.name)[:HOSTNAME_CHARACTERS_MAX].rstrip("-.")


def full_name(pod: Pod, domain: str) -> str:
    """Return the pod's FQDN in the cluster's DNS, or "" if it has no subdomain."""
    if not pod.spec.subdomain:
        return ""
    namespace = pod.metadata.namespace or ""
    return f"{hostname(pod)}.{pod.spec.subdomain}.{namespace}.svc.{domain.rstrip('.')}"


def kernel_name(pod: Pod, domain: str) -> str:
    """Return the hostname to set in the pod. Raises ConfigError if it must be the FQDN and that is
    too long for the kernel."""
    for name, _ in entries(pod.metadata.annotations, HOSTNAME):
        return name
    name = full_name(pod, domain) if pod.spec.set_hostname_as_fqdn else ""
    if len(name) > KERNEL_NAME_CHARACTERS_MAX:
        raise ConfigError(
            f"Failed to construct FQDN from Pod hostname and cluster domain, FQDN {name} is too "
            f"long ({KERNEL_NAME_CHARACTERS_MAX} characters is the max, {len(name)} characters "
            "requested)",
            hint="shorten hostname or subdomain, or leave setHostnameAsFQDN out",
        )
    return name or hostname(pod)


def resolver(pod: Pod, node: Resolv, dns_ip: str | None, domain: str) -> Resolv:
    """Return the resolver settings for the pod's dnsPolicy, with its dnsConfig applied. A node
    without a pod network has no `dns_ip`."""
    policy = pod.spec.dns_policy
    if policy == "None":
        base = Resolv()
    elif dns_ip is None or (pod.spec.host_network and policy != "ClusterFirstWithHostNet"):
        base = node  # a hostNetwork pod can also reach loopback nameservers
    elif policy == "Default":
        base = node_default(node, dns_ip)
    else:
        base = cluster_first(pod.metadata.namespace or "", domain, dns_ip, node)
    return base if pod.spec.dns_config is None else _with_config(base, pod.spec.dns_config)


def _with_config(base: Resolv, config: PodDNSConfig) -> Resolv:
    """Append the servers and search domains, and replace options of the same name."""
    options = {option.partition(":")[0]: option for option in base.options}
    options |= {o.name: f"{o.name}:{o.value}" if o.value else o.name for o in config.options}
    return Resolv(
        tuple(dict.fromkeys(base.nameservers + config.nameservers)),
        base.searches + config.searches,
        tuple(options.values()),
    )


def parse_resolv(text: str) -> Resolv:
    """Reads what the C library would: the last `search` or `domain` line counts."""
    nameservers: list[str] = []
    searches: tuple[str, ...] = ()
    options: list[str] = []
    for line in text.splitlines():
        fields = line.split("#", 1)[0].split(";", 1)[0].split()
        match fields:
            case ["nameserver", address, *_]:
                nameservers.append(address)
            case ["search" | "domain", *domains]:
                searches = tuple(d for d in domains if d != ".")
            case ["options", *more]:
                options.extend(more)
            case _:
                pass
    return Resolv(tuple(nameservers), searches, tuple(options))


def cluster_first(namespace: str, domain: str, dns_ip: str, node: Resolv) -> Resolv:
    """Use the cluster's DNS, searching the pod's namespace, all Services and the node's domains.

    A dual-stack pod also gets only the IPv4 server, as with kubeadm. An IPv6 entry would be the
    same server, musl would query both, and dnsConfig would lose one of the three nameserver slots.
    """
    domain = domain.rstrip(".")
    own = (f"{namespace}.svc.{domain}", f"svc.{domain}", domain)
    return Resolv((dns_ip,), own + node.searches, ("ndots:5",))


def node_default(node: Resolv, dns_ip: str) -> Resolv:
    """Use the node's nameservers. If all are on loopback (such as 127.0.0.53), the pod cannot reach
    them, so it uses the cluster's DNS, which forwards to them."""
    if node.local_only:
        return Resolv((dns_ip,), node.searches, node.options)
    return Resolv(
        tuple(n for n in node.nameservers if not _is_loopback(n)), node.searches, node.options
    )


def render_resolv(resolv: Resolv) -> str:
    lines = [f"nameserver {n}" for n in _valid(resolv.nameservers)[:NAMESERVERS_MAX]]
    searches: list[str] = []
    for name in dict.fromkeys(_valid(resolv.searches)):
        if len(searches) == SEARCH_DOMAINS_MAX:
            break
        if len(" ".join((*searches, name))) > SEARCH_BYTES_MAX:
            break
        searches.append(name)
    if searches:
        lines.append("search " + " ".join(searches))
    if options := _valid(resolv.options):
        lines.append("options " + " ".join(options))
    return "\n".join(lines) + "\n"


def render_hosts(pod: Pod, pod_ips: tuple[str, ...], domain: str, node: str) -> str:
    """Return entries for localhost, the pod's own names and its hostAliases. A hostNetwork pod gets
    the node's hosts file, `node`, and the aliases."""
    if pod.spec.host_network:
        return "\n".join(
            [
                "# Kubernetes-managed hosts file (host network).",
                node.rstrip("\n"),
                *_aliases(pod),
                "",
            ]
        )
    own: tuple[str, ...] = (full_name(pod, domain), hostname(pod))
    for name, suffix in entries(pod.metadata.annotations, HOSTNAME)[:1]:
        own = (f"{name}.{suffix}" if suffix else "", name, *own)
    names = "\t".join(dict.fromkeys(_valid(own)))
    lines = [
        "# Kubernetes-managed hosts file.",
        "127.0.0.1\tlocalhost",
        "::1\tlocalhost ip6-localhost ip6-loopback",
        "fe00::0\tip6-localnet",
        "ff00::0\tip6-mcastprefix",
        "ff02::1\tip6-allnodes",
        "ff02::2\tip6-allrouters",
        *(f"{ip}\t{names}" for ip in pod_ips),
        *_aliases(pod),
    ]
    return "\n".join(lines) + "\n"


def _aliases(pod: Pod) -> list[str]:
    aliases = (alias for alias in pod.spec.host_aliases if is_word(alias.ip))
    entries = [f"{alias.ip}\t" + "\t".join(_valid(alias.hostnames)) for alias in aliases]
    return ["", "# Entries added by HostAliases.", *entries] if entries else []


def _valid(texts: tuple[str, ...]) -> list[str]:
    """Drop values that would add fields or lines. An older agent may have stored them."""
    return [text for text in texts if is_word(text)]


def _is_loopback(address: str) -> bool:
    parsed = parse_address(address.split("%", 1)[0])
    return parsed is not None and parsed.is_loopback
