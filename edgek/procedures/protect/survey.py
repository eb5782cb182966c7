"""Finds out what is and is not protected, by project. The facts are those of `edgek data`."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.answers.data import DataPlace
from edgek.api.document import Doc
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.stored import project_record
from edgek.client.http import Client
from edgek.client.routes import backups, cluster
from edgek.procedures.kit import site


def gather(client: Client) -> Doc:
    """Return the report, as `-o json` shows it."""
    data = backups.data_places(client)
    recorded = set(map(site.name_of, site.every(client, "Secret", project_record.NAMESPACE)))
    composed = {
        doc["metadata"]["namespace"]
        for doc in site.every(client, "Deployment")
        if COMPOSE_PROJECT in doc["metadata"].get("labels", {})
    }
    projects = [
        {
            "name": name,
            "places": [place for place in data["items"] if place["namespace"] == name],
            "lacksFiles": name in composed and project_record.key_of(name).name not in recorded,
        }
        for name in sorted(composed | {place["namespace"] for place in data["items"]})
    ]
    schedules = [
        {
            "name": site.name_of(each),
            "repository": each["spec"]["repository"],
            "schedule": f"{each['spec'].get('schedule')} {each['spec'].get('timeZone', 'UTC')}",
            "suspended": bool(each["spec"].get("suspend")),
            "lastSuccess": each.get("status", {}).get("lastSuccessTime"),
            "savedAll": site.has_saved_all(each),
            "problems": each.get("status", {}).get("problems", []),
            "changing": each.get("status", {}).get("changing", []),
            "rehearsals": each.get("status", {}).get("rehearsals", []),
        }
        for each in site.every(client, "BackupSchedule")
    ]
    hosts = site.hosts(client)
    return {
        "projects": projects,
        "backups": schedules,
        "replicas": any(map(site.covers_all, site.policies(client))),
        "hosts": len(hosts),
        "unreachableHosts": [host["name"] for host in hosts if not site.is_reachable(host)],
        "witnesses": sum(each["witness"] for each in cluster.get(client, "membership")["members"]),
        "warnings": [*data["warnings"], *_unwatched(client)],
        "unsavedImages": backups.unsaved_images(client) if schedules else [],
    }


def _unwatched(client: Client) -> Iterator[str]:
    """Yield a sentence for each claim whose freezes are longer, because they list all its files."""
    for schedule in site.every(client, "BackupSchedule"):
        yield from (
            f"Backup of {line}." for line in schedule.get("status", {}).get("unwatched", ())
        )
    for replica in site.every(client, "VolumeReplica"):
        status = replica.get("status", {})
        if "unwatched" in status:
            claim = f"{replica['metadata']['namespace']}/{replica['spec']['claimName']}"
            took = (
                f" takes up to {status['longestFreeze']} and" if "longestFreeze" in status else ""
            )
            yield (
                f"Replica of claim {claim}: each freeze{took} lists all files: "
                f"they cannot be watched, because {status['unwatched']}."
            )


def title_of(place: DataPlace) -> str:
    """Return the project and the path of a place of `edgek data`, or a volume's name."""
    if place["kind"] == "claim" or not place["path"]:
        kind = "volume" if place["kind"] == "claim" else place["kind"]
        return f"{place['namespace']}: the {kind} {place['name']}"
    return f"{place['namespace']}: {place['path']}"
