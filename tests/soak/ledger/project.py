"""The ledger's Compose file, in the shapes that owners give their projects."""

import random

import yaml

PORT = 8080
REPLICA_INTERVAL_S = 90
# What a project may have, and the share of the seeds that have it.
FEATURES = {
    "two-folders": 0.3,  # ./uploads beside ./data
    "policy": 0.5,  # x-edgek: update
    "health": 0.35,  # a health check
    "replica": 0.4,  # x-edgek: replica
    "old": 0.2,  # the hosts begin on the last release
    "terminal": 0.5,  # the owner answers questions at a terminal, and is no script with --yes
}
Shape = frozenset[str]


def draw_shape(rng: random.Random) -> Shape:
    return frozenset(name for name, share in FEATURES.items() if rng.random() < share)


def folders(shape: Shape) -> list[str]:
    """Return the project's folders. The first has the database, and the last the uploads."""
    return ["data", "uploads"] if "two-folders" in shape else ["data"]


def compose_file(shape: Shape, laptop: str, tag: str, setting: int) -> str:
    extension: dict[str, object] = {"data": {f"/{name}": True for name in folders(shape)}}
    service = {
        "image": f"{laptop}/ledger:{tag}",
        "restart": "always",
        "stop_grace_period": "3s",
        "ports": [f"{PORT}:8000", "2222:2222"],
        "volumes": [f"./{name}:/{name}" for name in folders(shape)],
        "environment": {
            "LAPTOP": f"http://{laptop}",
            "UPLOADS": f"/{folders(shape)[-1]}",
            "SETTING": str(setting),
        },
        "x-edgek": extension,
    }
    if "health" in shape:
        test = "wget -qO /dev/null http://127.0.0.1:8000/"
        service["healthcheck"] = {"test": test, "interval": "5s", "timeout": "20s"}
    if "policy" in shape:
        extension["update"] = {"follow": "tell", "probation": "5s"}
    if "replica" in shape:
        extension["replica"] = {"interval": f"{REPLICA_INTERVAL_S}s"}
    return yaml.safe_dump({"name": "ledger", "services": {"app": service}})
