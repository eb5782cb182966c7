"""Lists the projects for the page: GET /apis/edgek.dev/v1/dashboard/projects[?namespace=].

A project and each of its workloads have a state, and the steps that would stop and start them. The
page sends the requests of those steps itself. The answer has only what the client may list. With a
namespace, it also has the facts of `project_data.py`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from edgek.api.codec import unstructure
from edgek.api.document import Doc, Document
from edgek.api.meta import ObjectKey
from edgek.api.stored import running_images
from edgek.projects import state, stopping
from edgek.projects.project import AnyWorkload, Project, compose_name
from edgek.server.context import Context, caught_up
from edgek.server.dashboard import project_data
from edgek.server.http.messages import Reply, Request
from edgek.server.routes import Route
from edgek.status.reports import project_reports as reports


async def serve(context: Context, _route: Route, request: Request) -> Reply:
    await caught_up(context)
    snapshot = context.cache.snapshot
    name = request.query.get("namespace")
    items = []
    for each in reports.names(snapshot):
        project = Project(each, snapshot)
        if name in ("", each) and (item := _visible_item(context, project)):
            items.append({**item, "data": project_data.of(context, project)} if name else item)
    return Reply.json({"items": items})


def _visible_item(context: Context, project: Project) -> Doc | None:
    """Return a project's entry, or None if the client sees nothing of the project."""
    workloads = project.workloads()
    visible = [w for w in workloads if context.may("list", w.key._replace(name=""))]
    shows_claims = context.may("list", ObjectKey("PersistentVolumeClaim", project.name, ""))
    is_down = shows_claims and not workloads
    if not (visible or is_down):
        return None
    shows_pods = context.may("list", ObjectKey("Pod", project.name, ""))
    item = _project_item(project, visible, shows_pods=shows_pods)
    if is_down:
        item["state"] = reports.DOWN
    elif shows_pods and _is_unreachable(project, context.now()):
        item["state"] = reports.UNREACHABLE
    return item


def _is_unreachable(project: Project, now: float) -> bool:
    if not project.snapshot.presence.away:  # The overview judges every workload, which takes time.
        return False
    return bool(reports.overview(project, now)["state"] == reports.UNREACHABLE)


def _project_item(project: Project, workloads: Sequence[AnyWorkload], *, shows_pods: bool) -> Doc:
    """Return the answer's entry for a project of which the client sees these workloads."""
    docs = [unstructure(workload) for workload in workloads]
    uids = {workload.metadata.uid for workload in project.stoppable()}
    stoppable = [doc for doc in docs if doc["metadata"]["uid"] in uids]
    pods = {w.metadata.uid: project.pods(w) if shows_pods else [] for w in workloads}

    def pod_documents(workload: Document) -> Iterator[Document]:
        return map(unstructure, pods[workload["metadata"]["uid"]])

    def plans(chosen: Sequence[Document], *, by_name: bool) -> Doc:
        """Return the steps that stop the chosen workloads, and those that start them."""
        start = stopping.plan_start(chosen, lambda _: stoppable, pod_documents, by_name=by_name)
        return {"stop": _step_items(stopping.plan_stop(chosen)), "start": _step_items(start)}

    members: list[Doc] = [
        {
            "uid": workload.metadata.uid,
            "name": workload.key.name,
            "state": state.of_workload(workload, pods[workload.metadata.uid]),
            "pods": [pod.key.name for pod in pods[workload.metadata.uid]],
            "runningImages": running_images.of(doc),
            **plans([doc] if workload.metadata.uid in uids else [], by_name=True),
        }
        for workload, doc in zip(workloads, docs, strict=True)
    ]
    return {
        "name": project.name,
        "compose": any(map(compose_name, workloads)),
        "state": state.of_project(member["state"] for member in members),
        "members": members,
        **plans(stoppable, by_name=False),
    }


def _step_items(steps: Iterable[stopping.Step]) -> list[Doc]:
    return [
        {
            "uid": step.workload["metadata"]["uid"],
            "patch": step.patch,
            "podsToDelete": step.pods_to_delete,
        }
        for step in steps
        if step.has_requests()
    ]
