"""Applies or previews the files of `apply`, `diff` and `plan`."""

from __future__ import annotations

from functools import partial
from typing import Any

from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.manifests import files
from edgek.procedures.manifests.apply_request import ApplyRequest
from edgek.procedures.manifests.reader import Reader


def ask(client: Client, reader: Reader, namespace: str, **how: bool) -> dict[str, Any]:
    """Return the agent's whole response. `how` holds the request's flags: dryRun and plan. Its
    "leftovers" are the objects to prune, and its "refusals" say why a project was left out. Raises
    Failure, with places if there are any."""
    console, prune = reader.console, reader.options.prune
    loaded = files.stated(reader, namespace)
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
    response = request.send(answers.measured if answers else "", **how)
    if not how.get("dryRun"):
        reader.trust.remember()
        if answers:
            answers.note_left()
    lacks = request.with_grants(response.get("lacks", lacks))
    refusals = answers.refusals if answers else {}
    return {**response, "lacks": lacks, "leftovers": leftovers, "refusals": refusals}
