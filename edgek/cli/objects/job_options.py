"""What the options of `edgek create job` add to its spec. They are checked without an agent."""

from __future__ import annotations

from collections.abc import Sequence

from edgek.api.document import Doc
from edgek.api.machinery.rules import subdomain_problem
from edgek.api.quantity import Quantity
from edgek.client.failure import Failure

# The queue decides how many pods run. This bounds those that wait in it, since each costs memory.
PARALLELISM_MAX = 250


def add(spec: Doc, completions: int | None, requests: Sequence[str], results: str | None) -> None:
    """Raises Failure for a bad value."""
    pod = spec["template"]["spec"]
    container = pod["containers"][0]
    amounts = dict(_request(item) for text in requests for item in text.split(","))
    if completions is not None:
        spec["completionMode"] = "Indexed"
        spec |= {"completions": completions, "parallelism": min(completions, PARALLELISM_MAX)}
        if completions > 1:  # Pods without a request would all start at once.
            amounts.setdefault("cpu", "1")
    if amounts:
        container["resources"] = {"requests": amounts}
    if devices := {name: amount for name, amount in amounts.items() if "/" in name}:
        container["resources"]["limits"] = devices
    if results is not None:
        path, _, claim = results.rpartition("=")
        if not path.startswith("/") or not path.strip("/") or not claim:
            hint = "name a folder in the container and a volume, as in --results /out=results"
            raise Failure(f"--results: expected /PATH=CLAIM, got {results}", hint)
        if problem := subdomain_problem(claim):
            raise Failure(f"--results: {claim} cannot be the name of a claim: {problem}")
        container["volumeMounts"] = [{"name": "results", "mountPath": path}]
        pod["volumes"] = [{"name": "results", "emptyDir": {}}]
        pod["results"] = {"volume": "results", "claimName": claim}


def _request(item: str) -> tuple[str, str]:
    name, _, amount = item.partition("=")
    if not name or not amount:
        raise Failure(f"--requests: expected NAME=AMOUNT, got {item}", "for example: cpu=2")
    try:
        Quantity.parse(amount)
    except ValueError as error:
        raise Failure(f"--requests: {name}: {error}") from None
    return name, amount
