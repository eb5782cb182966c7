"""The topics of the manual, which is shipped in edgek/docs, and the text of each."""

from __future__ import annotations

import re
from importlib import resources

FOR_DEVELOPERS = "Development"  # Its pages are in docs/dev.
# The pages in reading order. A test holds that the README lists the same ones.
GROUPS = {
    "Start": "overview install tour clusters",
    "Compose": "adopt compose updates",
    "Data": "data recovery host-state",
    "Manifests": "manifests workloads jobs autoscaling volumes kubernetes",
    "Operation": "status notifications dashboard images host-access network web security upgrading",
    "Reference": """
        cli configuration fields compose-keys annotations verdicts metrics limits performance
    """,
    FOR_DEVELOPERS: "first-change architecture data-model adding-a-kind formats test-hosts soak",
}
TOPICS = [topic for topics in GROUPS.values() for topic in topics.split()]
# Other names for a page, or for its section with that heading.
ALIASES = {
    "acme": ("web", "Certificates"),
    "backup": ("data", "Backups"),
    "certificates": ("web", "Certificates"),
    "compatibility": ("upgrading", ""),
    "compose-routes": ("compose", "Traefik's labels"),
    "concepts": ("overview", ""),
    "containers": ("workloads", "Containers"),
    "daemonsets": ("workloads", "DaemonSets"),
    "devices": ("host-access", "Devices and GPUs"),
    "failures": ("clusters", "Failures and partitions"),
    "firewalls": ("network", "Firewalls"),
    "folders": ("host-access", "Folders"),
    "from-docker": ("compose", "From Docker Compose"),
    "gateway": ("web", "Gateway API"),
    "git": ("manifests", "Deploying from git"),
    "gpus": ("host-access", "Devices and GPUs"),
    "grants": ("host-access", ""),
    "helm": ("kubernetes", "Helm"),
    "image-updates": ("updates", "Unattended updates"),
    "ingress": ("web", "Ingress"),
    "kubernetes-clients": ("kubernetes", ""),
    "lan": ("host-access", "An address on the LAN"),
    "logins": ("web", "Logins"),
    "loops": ("status", "Control loops"),
    "monitoring": ("host-access", "Monitoring agents and log shippers"),
    "moving-to-kubernetes": ("kubernetes", "Moving to Kubernetes"),
    "moving-volumes": ("recovery", "Moving projects and volumes"),
    "networking": ("network", ""),
    "offsite": ("data", ""),
    "overlays": ("manifests", "Overlays"),
    "protecting-data": ("data", ""),
    "python-apps": ("manifests", "Applications in Python"),
    "quotas": ("workloads", "Quotas"),
    "remote-access": ("security", "Remote access"),
    "replicas": ("data", "Replicas"),
    "restore-points": ("updates", "Restore points"),
    "roles": ("security", "Roles"),
    "scale-to-zero": ("autoscaling", "Scale to zero"),
    "sensors": ("autoscaling", "Sensors"),
    "server-side-apply": ("kubernetes", "Server-side apply"),
    "service-accounts": ("kubernetes", "ServiceAccounts"),
    "settledness": ("status", ""),
    "shares": ("host-access", "NFS and SMB shares"),
    "snapshots": ("data", "Snapshots"),
    "statefulsets": ("workloads", "StatefulSets"),
    "text": ("limits", "How text is printed"),
    "troubleshooting": ("status", "Troubleshooting"),
    "update-policies": ("workloads", "Update policies"),
    "volume-disks": ("volumes", "Put volumes on another disk"),
    "volume-files": ("volumes", "Files in volumes"),
}


def text(name: str) -> str:
    """Return the page of a topic, or the section that an alias stands for."""
    topic, heading = ALIASES.get(name, (name, ""))
    if not heading:
        return _page(topic).rstrip("\n")
    part = section(_page(topic), heading)
    return f"# {title(topic)}\n\n{part}\n\n`edgek help {topic}` shows the whole page."


def title(topic: str) -> str:
    return next(line[2:] for line in _page(topic).splitlines() if line.startswith("# "))


def section(page: str, heading: str) -> str:
    """Return the section with that heading, and its subsections. Raises ValueError without one."""
    # A code block is matched only to skip its comments, which look like headings.
    matches = re.finditer(r"^```.*?^```|^(#+) ([^\n]+)", page, re.M | re.S)
    headings = [(len(found[1]), found.start(), found[2]) for found in matches if found[1]]
    level, start, _ = min(each for each in headings if each[2] == heading)
    ends = (place for depth, place, _ in headings if place > start and depth <= level)
    return page[start : next(ends, None)].rstrip("\n")


def _page(topic: str) -> str:
    folder = "docs/dev" if topic in GROUPS[FOR_DEVELOPERS].split() else "docs"
    return (resources.files("edgek") / folder / f"{topic}.md").read_text("utf-8")
