"""`edgek auth`: asks the agent who the caller is, and what the caller may do."""

from __future__ import annotations

import json
import sys
from typing import Any

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client, failure_of

_RULE_HEADS = ("Resources", "Non-Resource URLs", "Resource Names", "Verbs")


_as_options = options.stacked(
    click.option("--as", "user", metavar="USER", help="Ask as this user."),
    click.option(
        "--as-group", "groups", metavar="GROUP", multiple=True, help="A group of that user."
    ),
)


@click.group(epilog=options.examples("edgek auth whoami\nedgek auth can-i delete pods -n shop"))
def auth() -> None:
    """Show who you are, and what you may do."""


@auth.command(epilog=options.examples("edgek auth whoami -o json"))
@_as_options
@click.option("-o", "--output", "form", default="", metavar="FORM", help="yaml, json, jsonpath=...")
def whoami(form: str, **who: Any) -> None:
    """Show your user name and groups."""
    if form == "name":
        raise Failure("a review has no name", "use -o jsonpath={.status.userInfo.username}")
    review = _review("authentication", "SelfSubjectReview", {}, **who)
    user = review["status"]["userInfo"]
    rows = [("ATTRIBUTE", "VALUE"), ("Username", user["username"]), ("UID", user.get("uid", ""))]
    rows = [*(row for row in rows if row[1]), ("Groups", _list(user, "groups"))]
    output.write(output.documents([review], form, single=True) if form else output.table(rows))


@auth.command(
    "can-i",
    epilog=options.examples("""
edgek auth can-i get secret/api-key -n bank --as dana
edgek auth can-i create pods --subresource exec
edgek auth can-i get /metrics
edgek auth can-i --list -n shop
"""),
)
@click.argument("args", metavar="VERB KIND[/NAME] | VERB /PATH", nargs=-1)
@options.namespace_option
@options.all_namespaces_option
@_as_options
@click.option("--subresource", metavar="NAME", default="", help="Such as log, exec or scale.")
@click.option("--list", "listed", is_flag=True, help="Print all that is allowed in the namespace.")
@click.option("-q", "--quiet", is_flag=True, help="Answer only with the exit code.")
def can_i(
    args: tuple[str, ...],
    namespace: str,
    everywhere: bool,
    subresource: str,
    listed: bool,
    quiet: bool,
    **who: Any,
) -> None:
    """Say whether an action is allowed. The exit code is 1 if not."""
    if len(args) != (0 if listed else 2):
        raise click.UsageError("give either a verb and a kind, as in `get pods`, or --list")
    namespace = "" if everywhere else namespace
    if listed:
        body = {"spec": {"namespace": namespace}}
        status = _review("authorization", "SelfSubjectRulesReview", body, **who)["status"]
        output.write(output.table([_RULE_HEADS, *_rule_rows(status)]))
        return
    body = {"spec": _attributes(args[0], args[1], subresource, namespace)}
    allowed = _review("authorization", "SelfSubjectAccessReview", body, **who)["status"]["allowed"]
    if not quiet:
        output.write("yes\n" if allowed else "no\n")
    sys.exit(0 if allowed else 1)


def _attributes(verb: str, what: str, subresource: str, namespace: str) -> dict[str, Any]:
    if what.startswith("/"):
        return {"nonResourceAttributes": {"verb": verb, "path": what}}
    word, _, name = what.partition("/")
    resource, _, group = word.partition(".")
    if kind := kinds.lookup(word):
        resource, group, namespace = kind.plural, kind.group, namespace if kind.namespaced else ""
    elif resource != "*":  # Roles may name what is no kind, such as pods.metrics.k8s.io.
        sys.stderr.write(f"Warning: {word} is not a stored kind, and is checked as written\n")
    asked = {"verb": verb, "group": group, "resource": resource, "subresource": subresource}
    return {"resourceAttributes": asked | {"namespace": namespace, "name": name}}


def _rule_rows(status: dict[str, Any]) -> list[tuple[str, ...]]:
    rows = [
        (
            f"{resource}{group and '.'}{group}{slash}{part}",
            "[]",
            _list(rule, "resourceNames"),
            _list(rule, "verbs"),
        )
        for rule in status["resourceRules"]
        for group in rule["apiGroups"]
        for resource, slash, part in (it.partition("/") for it in rule["resources"])
    ]
    urls = status["nonResourceRules"]
    return [
        *sorted(rows),
        *(("", _list(r, "nonResourceURLs"), "[]", _list(r, "verbs")) for r in urls),
    ]


def _list(doc: dict[str, Any], field: str) -> str:
    return f"[{' '.join(doc.get(field, ()))}]"


def _review(
    api: str, kind: str, body: dict[str, Any], user: str | None, groups: tuple[str, ...]
) -> dict[str, Any]:
    headers = {"content-type": "application/json", "accept": "application/json"}
    for name, value in (("user", user), ("group", ",".join(groups) if groups else None)):
        if value is not None:
            if not (value.strip() and value.isprintable() and value.isascii()):
                raise Failure(f"{value!r} cannot be the name of a {name}")
            headers[f"impersonate-{name}"] = value
    data = json.dumps({"apiVersion": f"{api}.k8s.io/v1", "kind": kind, **body}).encode()
    answer = Client().send("POST", f"/apis/{api}.k8s.io/v1/{kind.lower()}s", data, headers)
    if answer.status >= 400:
        raise failure_of(answer)
    return answer.json()
