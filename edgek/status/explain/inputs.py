"""What a person can do about a pod that cannot get its Job's inputs."""

from __future__ import annotations

from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step, Steps, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import top_workload
from edgek.controllers.start_errors import INPUTS_AWAY, INPUTS_LOST

_UPLOAD = (
    "upload the same folder again, and it starts by itself: apply its manifest again, or name the "
    "folder with `--inputs` for another Job in this namespace"
)


def steps(pod: Pod, cause: str, snapshot: Snapshot) -> Steps:
    """A tree is named by its content, so any upload of the same files brings it back."""
    if cause == INPUTS_LOST:
        delete = command("delete", (top_workload(pod, snapshot) or pod).key)
        changed = "if the folder has changed since"
        return Step(_UPLOAD), Step("run", delete, ", and create the Job again", condition=changed)
    if cause == INPUTS_AWAY:
        back = Step("bring a host that has its inputs back, and it starts by itself")
        return back, Step(_UPLOAD, condition="if none comes back")
    look = edgek("why", f"node/{pod.spec.node_name}")
    return (Step("it tries again by itself; check its host's disk and links with", look),)
