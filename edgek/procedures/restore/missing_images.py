"""What a person is told when a restore point's image is gone."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.answers.projects import MissingImage, RewindPlan
from edgek.client.failure import Failure

FLAG = "--ignore-missing-images"


def refuse(plan: RewindPlan, *, discards: bool = False) -> None:
    """Raise Failure if the planned restore would stop a service that could not start again."""
    stopped = [each for each in plan.get("missingImages", ()) if each["running"]]
    if not stopped:
        return
    names = " and ".join(dict.fromkeys(each["workload"].partition("/")[2] for each in stopped))
    images = " and ".join(dict.fromkeys(each["image"] for each in stopped))
    command = f"edgek project restore {plan['project']} {plan['point']['name']}"
    claims = [claim["name"] for claim in plan["claims"]]
    lines = ["to get that point's files in a folder, run:"] if claims else []
    lines += (f"  {command} --file {claim}: --to restored-{claim}" for claim in claims)
    lines += [f"to restore all the same, and leave {names} down, run:"]
    lines += [f"  {command} {FLAG}{' --discard-present' if discards else ''}"]
    raise Failure(
        f"nothing was changed: {names} would not start again, because that point's {images} "
        "cannot be found",
        "\n  ".join(lines),
    )


def ways_out(plan: RewindPlan, waiting: list[MissingImage]) -> Iterator[str]:
    """Say for each service that waits for its image after the restore how it can run again."""
    replaced = {each["workload"] for each in plan["changes"] if each["from"] != each["to"]}
    for workload, image in {each["workload"]: each["image"] for each in waiting}.items():
        yield f"{workload.partition('/')[2]} stays down until {image} of that time is back."
        if workload in replaced:
            retry = f"edgek rollout retry {workload} -n {plan['project']}"
            yield f"To run the version that it had before on the restored data, run: {retry}"
        else:
            yield "To run another image, name it in the Compose file and run: edgek compose up -d"
