"""The request that `apply`, `diff` and `plan` share.

The agent validates the objects. Only if it rejects them does the CLI validate them too, to report
every error with its position as `edgek validate` does.
"""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Sequence
from contextlib import redirect_stderr
from typing import Any

from edgek.cli.client.http import Client, failure_of
from edgek.cli.failure import Failure
from edgek.cli.manifests import files as manifests
from edgek.cli.manifests import trust
from edgek.cli.output.prerequisites import lack_lines

PATH = "/apis/edgek.dev/v1/apply"


def ask(
    client: Client, files: Sequence[str], namespace: str, *, prune: bool = False, **how: bool
) -> dict[str, Any]:
    """Return the agent's whole response. `how` holds the request's flags: dryRun and plan. Its
    "leftovers" are the objects to prune. Raises Failure, with places if there are any."""
    loaded = manifests.stated(files, namespace, prune=prune)
    if names := sorted({it.project for it in loaded} - {""}):
        from edgek.cli.manifests import projects

        loaded = projects.without_namespaces(client, loaded)
    docs, leftovers, lacks = [it.doc for it in loaded], [], []
    is_known = any(it.application or it.project for it in loaded)
    if prune and not is_known:
        hint = "name a file or folder, so that the next apply can be matched with this one"
        raise Failure("--prune cannot tell which objects a stream made before", hint)
    if is_known:
        from edgek.cli.objects import pruning

        with redirect_stderr(io.StringIO()):  # The second request brings the same warnings.
            first = _send(client, files, namespace, loaded, docs, dryRun=True, plan=bool(names))
        previews, lacks = first["items"], first.get("lacks", [])
        docs, labels = pruning.labelled(loaded, previews)
        leftovers = pruning.leftovers(client, labels, previews) if prune and labels else []
    if names:
        from edgek.cli.objects import stopping

        stopping.start_with(docs, previews, names)
    for project in names:
        projects.check_hosts(project, previews)
        known = {it.key for it in leftovers}
        more = projects.leftovers(client, project, previews, prune=prune)
        leftovers += [it for it in more if it.key not in known]
    leftovers = pruning.judged(client, leftovers, previews) if leftovers else []
    if names and first.get("nextPoints"):
        from edgek.cli.client import point_question

        point_question.before_apply(client, first["nextPoints"], dry_run=bool(how.get("dryRun")))
    response = _send(client, files, namespace, loaded, docs, **how)
    if not how.get("dryRun"):
        trust.remember()
    lacks = _with_grants(response.get("lacks", lacks), loaded)
    return {**response, "lacks": lacks, "leftovers": leftovers}


def _with_grants(lacks: list[Any], loaded: Sequence[manifests.Loaded]) -> list[Any]:
    if not any(it.project for it in loaded):
        return lacks
    from edgek.cli.manifests import compose, survey

    return survey.with_grants(lacks, compose.ungranted())


def _send(
    client: Client,
    files: Sequence[str],
    namespace: str,
    loaded: Sequence[manifests.Loaded],
    docs: list[Any],
    **how: bool,
) -> dict[str, Any]:
    source = ", ".join(dict.fromkeys(it.file for it in loaded))
    body: dict[str, Any] = {"items": docs, **how, "source": source[:1000]}
    if not how.get("dryRun") and any(it.project for it in loaded):
        from edgek.cli.manifests import compose

        body["projectFiles"] = list(compose.records().values())  # An older agent ignores the key.
    data = json.dumps(body, separators=(",", ":"), ensure_ascii=False).encode(errors="replace")
    headers = {"content-type": "application/json", "accept": "application/json"}
    answer = client.send("POST", PATH, data, headers)
    status = answer.json() if answer.status == 422 else {}
    if lacks := status.get("lacks"):
        sys.stdout.writelines(f"{line}\n" for line in lack_lines(_with_grants(lacks, loaded)))
    if answer.status in (400, 422):
        manifests.load(files, namespace)
    if answer.status == 422:
        causes = (status.get("details") or {}).get("causes") or ()
        if causes:
            raise manifests.wrong(
                [
                    manifests.placed(
                        loaded, c.get("field", ""), c["message"], c.get("otherField", "")
                    )
                    for c in causes
                ]
            )
    if answer.status >= 400:
        raise failure_of(answer)
    return answer.json()
