"""POST /apis/edgek.dev/v1/rebalance[?namespace=NAME&dryRun=All]: begins the next move, if it may.

`edgek rebalance` repeats the request, so nothing is stored but the new pod and an Event.
"""

from __future__ import annotations

import math
from itertools import islice

from edgek.api.core import Namespace
from edgek.controllers.admission import chain
from edgek.controllers.runtime.events import event_document, put_event
from edgek.controllers.runtime.writes import create
from edgek.controllers.workloads import rebalancing
from edgek.errors import Conflict, NotFound
from edgek.server.context import Context, caught_up, commit_edit, dry_run
from edgek.server.http.messages import Reply, Request
from edgek.server.routes import ApiRoute
from edgek.util.tasks.timeslice import TimeSlice


async def serve(context: Context, _route: ApiRoute, request: Request) -> Reply:
    await caught_up(context)
    snapshot, now, is_dry = context.cache.snapshot, context.now(), dry_run(request)
    waiting, wait_s = rebalancing.waiting(snapshot, now)
    if math.isinf(wait_s) and not is_dry:
        raise Conflict(f"no pod moves while {waiting}")
    namespace = request.query.get("namespace") or None
    found = rebalancing.workloads(snapshot, namespace)
    if namespace and not (snapshot.get(Namespace, "", namespace) or found):
        raise NotFound(f'there is no namespace "{namespace}"; edgek get namespaces lists them')
    chosen = [w for w in found if rebalancing.wish(w, snapshot) is not False]
    plan, moves, turn = rebalancing.RebalancePlan(chosen, snapshot, now), [], TimeSlice()
    for workload, move, text in islice(plan.moves(), None if is_dry else int(not waiting)):
        moves.append(f"{workload.key}: {text}")
        if is_dry:
            await turn.rest()
        elif plan.is_automatic(workload, move.node):
            # Two nodes must not both begin it.
            mover = "its policy" if rebalancing.wish(workload, snapshot) else "edgek already"
            waiting = f"{mover} moves {moves.pop()}"
        else:
            node = context.config.node_name
            writes = chain.controller_writes([create(plan.new_pod(workload, move, node))], snapshot)
            said = workload, "Normal", "Moving", f"Moving {text}"
            event = event_document(*said, component="rebalancing", host=node, now=now)
            await commit_edit(context, [*writes, put_event(event)])
    stuck = [
        p.key for p in rebalancing.unfinished(snapshot) if namespace in (None, p.key.namespace)
    ]
    staying = [f"{key}: {reason}" for key, reason in plan.staying.items()]
    unfinished = [{"namespace": key.namespace, "name": key.name} for key in stuck]
    report = {"moves": moves, "waiting": waiting, "staying": staying, "unfinished": unfinished}
    return Reply.json(report)
