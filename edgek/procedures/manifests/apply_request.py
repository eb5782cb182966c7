"""The request that `apply`, `diff`, `plan` and `compose up` share.

The agent validates the objects. Only if it rejects them does the CLI validate them too, to report
every error with its position as `edgek validate` does.
"""

from __future__ import annotations

import io
import json
from collections.abc import Callable, Sequence
from contextlib import redirect_stderr
from typing import Any

from edgek.client.http import Client, failure_of
from edgek.procedures.manifests.loaded import Loaded, placed, wrong
from edgek.procedures.manifests.prerequisites import lack_lines
from edgek.procedures.manifests.reader import Reader

PATH = "/apis/edgek.dev/v1/apply"


class ApplyRequest:
    """The objects of one apply. A caller may change `docs` and `flags` before it sends them."""

    def __init__(
        self,
        client: Client,
        reader: Reader,
        loaded: Sequence[Loaded],
        validate: Callable[[], object],
    ) -> None:
        """`validate` raises Failure with the place of each error that the CLI itself can find."""
        self.docs = [it.doc for it in loaded]
        self.flags: dict[str, bool | list[str]] = {}
        self._client = client
        self._reader = reader
        self._loaded = loaded
        self._validate = validate
        self._has_project = any(it.project for it in loaded)

    def preview(self) -> dict[str, Any]:
        """Return the response to a dry run, with the plan if there is a Compose project."""
        with redirect_stderr(io.StringIO()):  # The next request brings the same warnings.
            return self.send(dryRun=True, plan=self._has_project)

    def with_grants(self, lacks: list[Any]) -> list[Any]:
        """Return what the agent says that the site lacks, and the projects' missing grants."""
        if not self._has_project:
            return lacks
        from edgek.procedures.manifests import survey

        return survey.with_grants(lacks, self._reader.ungranted)

    def send(self, measured: str = "", /, **how: bool) -> dict[str, Any]:
        """Return the agent's response. Raises Failure, with places if there are any.

        `measured` is the id under which this command has measured the next restore points."""
        source = ", ".join(dict.fromkeys(it.file for it in self._loaded))
        body: dict[str, Any] = {"items": self.docs, **self.flags, **how, "source": source[:1000]}
        if measured:
            body["measured"] = measured
        if not how.get("dryRun") and self._has_project:
            body["projectFiles"] = list(self._reader.records.values())
        data = json.dumps(body, separators=(",", ":"), ensure_ascii=False).encode(errors="replace")
        headers = {"content-type": "application/json", "accept": "application/json"}
        answer = self._client.send("POST", PATH, data, headers)
        status = answer.json() if answer.status == 422 else {}
        if lacks := status.get("lacks"):
            for line in lack_lines(self.with_grants(lacks)):
                self._reader.console.say(line)
        if answer.status in (400, 422):
            self._validate()
        if causes := (status.get("details") or {}).get("causes"):
            errors = ((c.get("field", ""), c["message"], c.get("otherField", "")) for c in causes)
            raise wrong([placed(self._loaded, *error) for error in errors])
        if answer.status >= 400:
            raise failure_of(answer)
        return answer.json()
