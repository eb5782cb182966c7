"""Applies or previews the files of `apply`, `diff` and `plan`."""

from __future__ import annotations

from functools import partial
from typing import Any

from edgek.api.document import Doc
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.inputs.declared import DeclaredInputs
from edgek.procedures.manifests import files
from edgek.procedures.manifests.apply_request import ApplyRequest
from edgek.procedures.manifests.reader import Reader


def ask(client: Client, reader: Reader, namespace: str, **how: bool) -> dict[str, Any]:
    """Return the agent's whole response. `how` holds the request's flags: dryRun and plan. Its
    "leftovers" are the objects to prune, and its "refusals" say why a project was left out. Raises
    Failure, with places if there are any."""
    console, prune = reader.console, reader.options.prune
    inputs = DeclaredInputs(reader, files.stated(reader, namespace))
    inputs.refuse_changed_jobs(client)
    loaded = inputs.loaded
    if names := reader.namespaces:
        from edgek.procedures.manifests import projects

        loaded = projects.without_namespaces(client, loaded)
    request = ApplyRequest(client, reader, loaded, partial(files.load, reader, namespace))
    leftovers, lacks = [], []
    is_known = any(it.application or it.project for it in loaded)
    if prune and not is_known:
        hint = "name a file or folder, so that the next apply can be matched with this one"
        raise Failure("--prune cannot tell which objects a stream made before", hint)
    if is_known:
        from edgek.procedures.manifests import pruning

        first = request.preview()
        previews, lacks = first["items"], first.get("lacks", [])
        request.docs, labels = pruning.labelled(loaded, previews)
        leftovers = pruning.leftovers(client, console, labels, previews) if prune and labels else []
    if names:
        projects.start_with(request.docs, previews, names)
    for project in names:
        projects.check_hosts(project, previews)
        known = {it.key for it in leftovers}
        more = projects.leftovers(client, console, project, previews, prune=prune)
        leftovers += [it for it in more if it.key not in known]
    leftovers = pruning.judged(client, leftovers, previews) if leftovers else []
    answers = None
    if names:
        from edgek.procedures.up import with_manifests

        answers = with_manifests.ask(client, reader, request.docs, first)
        request.docs = [doc for doc in request.docs if answers.allows(doc)]
        leftovers = [it for it in leftovers if answers.allows(it.doc)]
    applied = [] if how.get("dryRun") else _send_inputs(client, request, inputs)
    response = request.send(answers.measured if answers else "", **how)
    for first_outcome in applied:
        for item in response["items"]:
            if (item["kind"], item["name"]) == ("Namespace", first_outcome["name"]):
                item["outcome"] = first_outcome["outcome"]
    if not how.get("dryRun"):
        reader.trust.remember()
        if answers:
            answers.note_left()
    lacks = request.with_grants(response.get("lacks", lacks))
    refusals = answers.refusals if answers else {}
    return {**response, "lacks": lacks, "leftovers": leftovers, "refusals": refusals}


def _send_inputs(client: Client, request: ApplyRequest, inputs: DeclaredInputs) -> list[Doc]:
    """Upload once the agent accepts all objects. Inputs need their namespace, so a new one is
    applied before them. Return the outcomes of that."""
    if not inputs.namespaces:
        return []
    previews = request.preview()["items"]
    created = (it for it in previews if it["kind"] == "Namespace" and it["before"] is None)
    new = inputs.namespaces & {it["name"] for it in created}
    inputs.send(client, inputs.namespaces - new)
    if not new:
        return []
    docs = request.docs
    request.docs = [d for d in docs if d["kind"] == "Namespace" and d["metadata"]["name"] in new]
    applied: list[Doc] = request.send()["items"]
    request.docs = docs
    try:
        inputs.send(client)
    except Failure as failure:
        failure.message += f"\n  nothing was applied but the namespace {', '.join(sorted(new))}"
        raise
    return applied
