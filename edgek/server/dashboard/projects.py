"""Tells the page about the projects, below /apis/edgek.dev/v1/dashboard/projects.

GET [?namespace=]      the projects
GET /NAME/files        the Compose files of the last apply, for administrators
GET /NAME/dismissal    what a dismissal accepts, and its requests

A project and each of its workloads have a state, and the steps that would stop and start them. The
page sends the requests of those steps itself. The answer has only what the client may list. With a
namespace, it also has the facts of `project_data.py`.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterable, Iterator, Sequence

from edgek.api.codec import unstructure
from edgek.api.document import Doc, Document
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.stored import running_images
from edgek.controllers.access import powers
from edgek.controllers.access.authorizer import ADMINISTER
from edgek.controllers.storage import places
from edgek.controllers.workloads.stopped_pods import can_be_kept
from edgek.projects import state, stopping
from edgek.projects.project import AnyWorkload, Project, compose_name
from edgek.projects.updates.records import versions
from edgek.projects.wording import has_compose
from edgek.server.context import Context, caught_up
from edgek.server.dashboard import dismissal, project_data
from edgek.server.http.messages import Reply, Request
from edgek.server.moment import moment
from edgek.server.routes import ApiRoute
from edgek.status.reports import project_reports as reports
from edgek.util.classes import evolve
from edgek.util.tasks.sliced import Sliced, mapping
from edgek.util.tasks.timeslice import in_turns


async def serve(context: Context, route: ApiRoute, request: Request) -> Reply:
    await caught_up(context)
    match route.rest:
        case (name, "files"):
            answer = _compose_files(context, Project(name, context.cache.snapshot))
        case (name, "dismissal"):
            answer = await dismissal.plan(context, name)
        case _:
            answer = {"items": await in_turns(_items(context, request.query.get("namespace")))}
    return evolve(Reply.json(answer), headers=(("cache-control", "no-store"),))


def _compose_files(context: Context, project: Project) -> Doc:
    """Return the recorded Compose files as they were written, and never an env file."""
    if context.rights is not None:
        context.rights.require(ADMINISTER)
    record = project.own_files()
    if record is None:
        return {"items": []}
    items = []
    for name in record.options.get("filename", ()):
        content = record.files.get(name)
        text = None if content is None else content.decode("utf-8-sig", errors="replace")
        items.append({"path": posixpath.join(record.trusted_folder(), name), "text": text})
    return {"items": items}


def _items(context: Context, only: str) -> Sliced[list[Doc]]:
    snapshot, items = moment(context).view, []
    every_place = places.of(snapshot)
    for name in reports.names(snapshot):
        yield
        project = Project(name, snapshot)
        item = (yield from _visible_item(context, project)) if only in ("", name) else None
        if item:
            own = [place for place in every_place if place.namespace == name]
            item |= project_data.in_brief(context, project, own)
            if only:
                item["data"] = project_data.of(context, project, own)
            items.append(item)
    return items


def _visible_item(context: Context, project: Project) -> Sliced[Doc | None]:
    """Return a project's entry, or None if the client sees nothing of the project."""
    workloads = project.workloads()
    visible = [w for w in workloads if context.may("list", w.key._replace(name=""))]
    shows_claims = context.may("list", ObjectKey("PersistentVolumeClaim", project.name, ""))
    is_down = shows_claims and not workloads
    if not (visible or is_down):
        return None
    shows_pods = context.may("list", ObjectKey("Pod", project.name, ""))
    item = yield from _project_item(context, project, visible, shows_pods=shows_pods)
    if is_down:
        item["state"] = reports.DOWN
        item["compose"] = has_compose(project.snapshot, project.name) or bool(project.own_files())
    elif shows_pods and len(visible) == len(workloads):
        item["state"] = yield from reports.state_of_project(project, context.now())
    return item


def _project_item(
    context: Context, project: Project, workloads: Sequence[AnyWorkload], *, shows_pods: bool
) -> Sliced[Doc]:
    """Return the answer's entry for a project of which the client sees these workloads."""
    docs = yield from mapping(unstructure, workloads)
    uids = {workload.metadata.uid for workload in project.stoppable()}
    stoppable = [doc for doc in docs if doc["metadata"]["uid"] in uids]
    pods: dict[str | None, list[Pod]] = {}
    for workload in workloads:
        pods[workload.metadata.uid] = project.pods(workload) if shows_pods else []
        yield
    reserved = {w.metadata.uid: powers.why_reserved(w.key, context.rights) for w in workloads}
    labels = {
        key: {image.image: image.version for image in version.images if image.version}
        for key, version in versions.present(project.name, project.snapshot).items()
    }

    def pod_documents(workload: Document) -> Iterator[Document]:
        return map(unstructure, pods[workload["metadata"]["uid"]])

    def kept_of(workload: Document) -> list[str]:
        own = pods[workload["metadata"]["uid"]]
        return [pod.key.name for pod in own if can_be_kept(pod, project.snapshot)]

    def plans(chosen: Sequence[Document], *, by_name: bool) -> Doc:
        """Return the steps that stop the chosen workloads, and those that start them.

        A plan is empty if one of its steps needs an administrator, and the client is none."""
        start = stopping.plan_start(
            chosen, lambda _: stoppable, pod_documents, kept_of, by_name=by_name
        )
        both = {"stop": _step_items(stopping.plan_stop(chosen)), "start": _step_items(start)}
        return {
            verb: [] if any(reserved[step["uid"]] for step in steps) else steps
            for verb, steps in both.items()
        }

    members: list[Doc] = []
    for workload, doc in zip(workloads, docs, strict=True):
        member = {
            "uid": workload.metadata.uid,
            "name": workload.key.name,
            "state": state.of_workload(workload, pods[workload.metadata.uid]),
            "reserved": reserved[workload.metadata.uid],
            "pods": [pod.key.name for pod in pods[workload.metadata.uid]],
            "keptPods": kept_of(doc),
            "runningImages": running_images.of(doc),
            "versions": labels.get(workload.key, {}),
            **plans([doc] if workload.metadata.uid in uids else [], by_name=True),
        }
        members.append(member)
        yield
    return {
        "name": project.name,
        "compose": any(map(compose_name, workloads)),
        "state": state.of_project(member["state"] for member in members),
        "members": members,
        **plans(stoppable, by_name=False),
    }


def _step_items(steps: Iterable[stopping.WorkloadStep]) -> list[Doc]:
    return [
        {
            "uid": step.workload["metadata"]["uid"],
            "patch": step.patch,
            "podsToDelete": step.pods_to_delete,
            "podsToRestart": step.pods_to_restart,
        }
        for step in steps
        if step.has_requests()
    ]
