"""`edgek update`: lists the workloads that have a newer image, and updates them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import urlencode

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.objects.versions import decisions, newer_versions
from edgek.cli.objects.versions.probation_wait import EXTENSION_S, ProbationWait
from edgek.cli.objects.versions.rollout import undo_open
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client import kinds, targets
from edgek.client.causes import message_lines
from edgek.client.console import Undecided
from edgek.client.failure import Failure, printable
from edgek.client.http import Client
from edgek.client.routes import cluster, problems
from edgek.client.routes.projects import new_request_id
from edgek.client.watching import Deadline, timed_out
from edgek.procedures import point_question
from edgek.projects.compose.names import dns_name
from edgek.projects.membership import service_of

_HEAD = ("NAMESPACE", "WORKLOAD", "IMAGE", "RUNNING", "OFFERED", "AGE", "SIZE", "STATE")
_COLUMNS = ("image", "running", "offered", "age", "size")
_NOTHING_NEWER = "No newer image is known for the tags in use."
Ask = Callable[[str], list[Doc]]


class _Request(NamedTuple):
    """What the command line asks for, and the agent that is asked."""

    client: Client
    namespace: str  # or "" for all
    workloads: list[str]  # as KIND/NAME, or none for all
    takes: bool  # The newer images are taken, and not only listed.
    is_confirmed: bool  # Nobody is asked whether a project is to be updated.
    dry_run: bool
    timeout_s: float  # for each project
    form: str
    id: str  # under which the restore points are measured

    def path(self, verb: str, namespace: str) -> str:
        query = {"namespace": namespace, "workload": self.workloads}
        if verb == "/take":
            query["measured"] = self.id
        if self.dry_run:
            query["dryRun"] = "All"
        return f"{cluster.BASE}/updates{verb}?{urlencode(query, doseq=True, errors='replace')}"

    def ask(self, verb: str, namespace: str) -> list[Doc]:
        """Return the workloads' items after "/check" or "/take", or with "" as they are."""
        answer = self.client.request("POST" if verb else "GET", self.path(verb, namespace))
        return list(answer.json()["items"])

    def say(self, text: str) -> None:
        click.echo(printable(text), err=self.form != "text")


@click.command(
    epilog=options.examples("""
edgek update                        list what has a newer image
edgek update -n blog web            update one service
edgek update -n blog web --accept   keep its new version, and end the probation
edgek update blog                   update a project; a terminal is asked first
edgek update blog --all             the same, without that question
edgek update --all                  update every project, one at a time
""")
)
@options.objects_argument("[PROJECT | SERVICE... | KIND/NAME...]")
@click.option("--accept", is_flag=True, help="End a service's probation, and keep its update.")
@click.option("--extend", is_flag=True, help="Give a service's update 10 more minutes.")
@click.option("--all", "everything", is_flag=True, help="Update all that has a newer image.")
@click.option("--dry-run", is_flag=True, help="Only say what would be updated.")
@options.namespace_option
@options.timeout_option("30m")
@reports.form_option
def update(
    *,
    args: tuple[str, ...],
    accept: bool,
    extend: bool,
    everything: bool,
    dry_run: bool,
    namespace: str,
    timeout_s: float,
    form: str,
) -> None:
    """List the workloads whose tags name a newer image. With names, -n or --all, update them.

    An update is on probation. If it fails, it is undone with its data, and the exit code is 1. The
    wait shows its log, and the keys a, e and u accept, extend and undo it. The
    timeout counts for each project. See `edgek help updates`.

    To update a project, you need the right to change all its workloads and to write its claims'
    files.
    """
    is_named = bool(args) or options.is_typed("namespace")
    if options.is_typed("namespace") and not _begins_with_kind(args):
        args = tuple(word if "/" in word else f"deploy/{dns_name(word)}" for word in args)
    client = Client()
    is_bare = len(args) == 1 and "/" not in args[0]
    if accept or extend:
        has_other_flags = (accept and extend) or everything or dry_run or form != "text"
        if is_bare or len(args) != 1 or has_other_flags:
            raise click.UsageError("write only -n PROJECT SERVICE, and either --accept or --extend")
        click.echo(_decide(client, targets.one(args), namespace, accept=accept))
        return
    if is_bare:
        namespace, args = _project_called(client, args[0]), ()
    request = _Request(
        client,
        namespace=namespace if is_named or namespace != "default" else "",
        workloads=[f"{it.kind.name}/{it.name}" for it in targets.named(args)] if args else [],
        takes=is_named or everything,
        is_confirmed=bool(args) or everything,
        dry_run=dry_run,
        timeout_s=timeout_s,
        form=form,
        id=new_request_id(),
    )
    _check_and_update(request)


def _check_and_update(request: _Request) -> None:
    """List the newer images, take them if that is asked for, and report. Raises Failure."""
    client, form = request.client, request.form
    items = request.ask("/check", request.namespace)
    if form == "text":
        request.say(_listing(client, items, takes=request.takes))
    faults, due, hints = list[str](), list[Doc](), list[str]()
    if request.takes:
        faults += [f"{_at(it)} was not checked" for it in items if _is_unchecked(it)]
        due = [it for it in items if it["state"] in ("Offered", "Updating", "Waiting")]
    if request.workloads:
        faults += [f"{_at(it)} was skipped" for it in items if it["state"] == "Skipped"]
    for project in sorted({it["namespace"] for it in due}):
        if not (request.dry_run or request.is_confirmed or _is_meant(project, due)):
            faults.append(f"{project} was not updated")
        elif refusal := _refusal(request, project, due):
            faults.append(f"{project}: {refusal.message}")
            hints.append(refusal.hint)
        else:
            faults += _update_project(request, project, due)
    newer = []
    if not faults:  # This comes last, so that it uses up no request that an update needs.
        path = request.path("/versions", request.namespace)
        newer = newer_versions.ask(client, path, request.say)
    if form != "text":
        if due and not request.dry_run:
            items = request.ask("", request.namespace)
        reports.show({"items": items, "newerVersions": newer}, form)
    elif lines := newer_versions.lines(newer, items, _at):
        request.say("\n".join(lines))
    if faults:
        raise Failure("; ".join(faults), "\n  ".join(filter(None, hints)))


def _update_project(request: _Request, project: str, due: Sequence[Doc]) -> list[str]:
    """Update one project, or in a dry run say what would be updated. Return what has failed."""
    if request.dry_run:
        request.ask("/take", project)
        names = ", ".join(_at(it) for it in due if it["namespace"] == project)
        request.say(f"would update {names}")
        return []
    deadline = Deadline(request.timeout_s)
    wait = ProbationWait(request.client, project, deadline, undo_open, _services(project, due))
    return _take(
        request.client, lambda verb: request.ask(verb, project), request.say, deadline, wait
    )


def _project_called(client: Client, word: str) -> str:
    """Return the project that a bare word means. Raises Failure if it may mean another's part."""
    from edgek.cli import naming

    name = naming.given_namespace(word)
    for it in client.request("GET", f"{cluster.BASE}/updates").json()["items"]:
        if it["name"] == name and it["namespace"] != name:
            part = name if it.get("service") else f"{it['kind'].lower()}/{name}"
            hint = f"write -n {it['namespace']} {part}, or for a project, -n {name}"
            raise Failure(f"specify what {word} is", hint)
    return naming.existing(client, word)["name"]


def _decide(client: Client, target: targets.Target, project: str, *, accept: bool) -> str:
    """Accept or extend an open update, and return a line that says so. Raises Failure."""
    doc = client.get(target.kind.path(project, target.name))
    title = f"service {target.name}" if service_of(doc) else ""
    if accept:
        return decisions.accept(client, target, doc, title)
    return decisions.extend(client, target, doc, EXTENSION_S, title)


def _services(project: str, due: Sequence[Doc]) -> dict[str, str]:
    """Return the names of a project's Compose services, by those of their workloads."""
    own = (it for it in due if it["namespace"] == project)
    return {it["name"]: it["service"] for it in own if it.get("service")}


def _is_meant(project: str, due: Sequence[Doc]) -> bool:
    """Ask a person, who may have given -n only to narrow the listing. Scripts are not asked."""
    terminal = Terminal()
    if terminal.can_ask and any(it["state"] == "Offered" for it in due):
        return terminal.confirm(f"Update {project} now?")
    return True


def _begins_with_kind(args: Sequence[str]) -> bool:
    """Return whether the arguments have the form `deployment web`, and are no services' names."""
    with suppress(Failure):
        return len(args) > 1 and all(kinds.find(it).revisioned for it in args[0].split(","))
    return False


def _refusal(request: _Request, project: str, due: Sequence[Doc]) -> Undecided | None:
    """Ask about what the project's restore point would lack. Return the error if nobody chose."""
    if all(it["state"] == "Updating" for it in due if it["namespace"] == project):
        return None
    try:
        point_question.before_update(
            request.client,
            project,
            request.workloads,
            Terminal(),
            request.id,
            dry_run=request.dry_run,
        )
    except Undecided as refusal:
        return refusal
    return None


def _take(
    client: Client, ask: Ask, say: Callable[[str], None], deadline: Deadline, wait: ProbationWait
) -> list[str]:
    """Follow what is under way in a namespace, and take its offers. Return what has failed."""
    items, followed, said = ask(""), set[str](), dict[str, str]()
    has_taken = False
    while True:
        busy = [it for it in items if it["state"] in ("Updating", "Waiting")]
        followed |= set(map(_at, busy))
        for it in (it for it in busy if said.get(_at(it)) != it["message"]):
            say(_problem(client, it) or f"{_at(it)}: {it['message']}")
            said[_at(it)] = it["message"]
        if waiting := [it for it in busy if it["state"] == "Waiting"]:
            return [f"the update of {_at(waiting[0])} waits, and goes on by itself once it can"]
        if busy and not deadline.left_s:
            raise timed_out(f"the update of {_at(busy[0])}, which goes on")
        offered = {_at(it) for it in items if it["state"] == "Offered"}
        if busy:
            wait.pause([targets.one((_name(it),)) for it in busy])
            items = ask("")
        elif offered and not has_taken:
            try:
                items, has_taken, followed = ask("/take"), True, followed | offered
            except Failure as failure:
                if failure.reason not in ("Conflict", "Forbidden"):
                    raise
                return [f"{items[0]['namespace']}: {failure.message}"]
        else:
            break
    ended = [it for it in items if _at(it) in followed]
    outcomes = (
        "\n".join(_remarks(client, it)) if it["state"] == "RolledBack" else f"{_at(it)} is updated"
        for it in ended
    )
    for outcome in dict.fromkeys(outcomes):
        say(outcome)
    return [f"{_at(it)} was rolled back" for it in ended if it["state"] == "RolledBack"]


def _listing(client: Client, items: Sequence[Doc], *, takes: bool) -> str:
    rows = [
        (
            it["namespace"],
            it.get("service") or _name(it),
            *(image[c] or "-" for c in _COLUMNS),
            it["state"],
        )
        for it in items
        for image in it["images"]
        if "offered" in image
    ]
    has_objects = any("/" in row[1] for row in rows)
    head = _HEAD if has_objects else ("PROJECT", "SERVICE", *_HEAD[2:])
    lines = [output.table([head, *rows]).rstrip("\n") if rows else _NOTHING_NEWER]
    lines += dict.fromkeys(line for it in items for line in _remarks(client, it))
    if not all(it["checked"] for it in items):
        lines.append("The registries were not asked about the workloads that you may not change.")
    if not takes and (offered := [it for it in items if it["state"] == "Offered"]):
        lines.append(f"To update a project, run `edgek update -n {offered[0]['namespace']}`.")
    return "\n".join(lines)


def _problem(client: Client, item: Doc) -> str:
    """Return the agent's message about a service whose update has failed or waits, or ""."""
    if not item.get("service") or item["state"] not in ("RolledBack", "Waiting"):
        return ""
    causes = problems.of_service(client, item["namespace"], item["kind"], item["name"])
    return "\n".join(message_lines(causes[0])) if causes else ""


def _remarks(client: Client, item: Doc) -> list[str]:
    if not _is_unchecked(item) and (problem := _problem(client, item)):
        return [problem]
    return [f"{_at(item)}: {text}" for text in (item["message"], *item["notes"]) if text]


def _is_unchecked(item: Doc) -> bool:
    return any(image["problem"] for image in item["images"])


def _name(item: Doc) -> str:
    return f"{item['kind'].lower()}/{item['name']}"


def _at(item: Doc) -> str:
    if item.get("service"):
        return f"service {item['service']} of {item['namespace']}"
    return _name(item) + targets.namespace_flag(item["namespace"])
