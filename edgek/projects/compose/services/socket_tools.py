"""Says what takes the place of a tool that asks for Docker's socket."""

from __future__ import annotations

import re

from edgek.projects.compose.reading.loading import DISABLED

_OPTIONAL = "it also works without this mount, if you remove that"
_UPDATES = "(`edgek help updates`)"
# By a pattern for the image's name, what does the tool's job. The first match counts.
_INSTEAD = {
    "socket-proxy|dockerproxy": "the tools behind it cannot see edgek's containers",
    "watchtower|ouroboros": f"`x-edgek: {{update: apply}}` updates a project {_UPDATES}",
    r"diun|whats-up-docker|\bwud\b": f"`x-edgek: {{update: tell}}` reports new images {_UPDATES}",
    "portainer|dockge|yacht|komodo": "`edgek dashboard` shows the containers",
    "traefik": "edgek's own proxy reads Traefik's labels (`edgek help compose`)",
    "nginx-proxy|docker-gen|caddy|acme-companion": "edgek has a proxy (`edgek help ingress`)",
    "dozzle|logspout": "`edgek logs` and `edgek dashboard` show the logs",
    "promtail|fluent|vector|alloy": "a log shipper can read files (`edgek help monitoring`)",
    "autoheal": "run `edgek convert` and add a `livenessProbe`, which restarts a container",
    "uptime-kuma": f"a Notifier reports failures (`edgek help notifications`); {_OPTIONAL}",
    "homepage|homarr|dashy|glance": f"`edgek dashboard` shows the containers; {_OPTIONAL}",
    "cadvisor|netdata|telegraf|beszel": "`edgek top` and `edgek help metrics` give the usage",
    "ofelia|chadburn": "a CronJob runs a command on a schedule (`edgek help jobs`)",
    "backup": "edgek backs up volumes and folders (`edgek help data`)",
}
_OTHER = "if the socket is optional, remove this mount"


def advice(service: str, image: str) -> str:
    """Return what to use instead of a service that mounts Docker's socket, and how to omit it."""
    name = re.sub(r"@.*|:[^/]*$", "", image).lower()
    instead = next((text for tool, text in _INSTEAD.items() if re.search(tool, name)), _OTHER)
    return (
        f"{instead}. To leave the service out, add `--without {service}`, "
        f"or give it `profiles: [{DISABLED}]` in compose.override.yaml"
    )
