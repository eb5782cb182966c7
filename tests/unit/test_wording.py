"""No decision depends on the wording of one of edgek's messages, except in `parsed_texts`."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import edgek

ROOT = Path(edgek.__file__).parent
PROSE = re.compile(r"[A-Za-z]{2}:? [A-Za-z]{2}")
WORD = re.compile(r"[A-Za-z]{3}")
MESSAGES = {"message", "problem", "hint", "remedy", "warning"}
STRING_METHODS = re.compile(r"(starts|ends)with|r?(split|partition|find|index)")
REGEX_METHODS = {"search", "match", "fullmatch", "findall", "finditer"}

# The number of matches that a module may have.
# These read what another program, a library or a standard says.
FOREIGN = {
    "api.files.yamltext": 2,
    "api.kinds.gitsource": 1,
    "api.schema.explain": 1,
    "api.schema.openapi": 1,
    "sources.applications.child": 1,
    "autoscaling.sensors.redis": 1,
    "controllers.certificates.acme.orders": 1,
    "controllers.certificates.acme.server": 3,
    "controllers.certificates.signing": 5,
    "procedures.adopt.project.images": 1,
    "procedures.adopt.traefik.configuration": 1,
    "procedures.backups.age": 1,
    "cli.root": 1,
    "agent.configload": 1,
    "procedures.doctor.fencer": 1,
    "controllers.start_errors": 1,
    "host.runtime.pull_advice": 11,
    "images.manager": 1,
    "images.rate_limits": 1,
    "images.sharing": 1,
    "images.store": 1,
    "status.notifications.receiver": 1,
    "host.runtime.exec.oci": 2,
    "host.runtime.podman.client": 1,
    "host.runtime.podman.pullstream": 2,
    "host.runtime.podman.responses": 3,
    "server.rest.read": 1,
    "storage.archive": 1,
    "storage.worker.transfer.receiver": 1,
    "storage.offsite.restoring": 1,
    "cluster.store.disk.databases": 2,
}
# These compare a whole value with the name or constant that it was set to, which serves as a code.
CODES = {
    "cli.cluster.join": 1,
    "controllers.workloads.placement_rules": 3,
    "sources.gitsource.applier": 1,
    "network.ingress.failures": 4,
    "network.lan": 1,
    "network.ports.port_keeper": 2,
    "pods.host.hostpath_advice": 1,
    "server.native.handlers": 1,
    "storage.copies.ledger": 1,
    "storage.volumes.mover": 2,
}


def constants(tree: ast.Module) -> dict[str, ast.expr]:
    return {
        node.targets[0].id: node.value
        for node in tree.body
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name)
    }


class Scanner:
    """Finds the texts that modules compare or search for, also through constants and imports."""

    def __init__(self, sources: dict[str, str]) -> None:
        self.names: dict[str, dict[str, ast.expr]] = {}
        self.imports: dict[str, dict[str, str]] = {}
        self.searches: dict[str, list[tuple[ast.expr, ast.expr]]] = {}
        for module, source in sources.items():
            tree = ast.parse(source)
            self.names[module] = constants(tree)
            self.imports[module] = {}
            self.searches[module] = []
            for node in ast.walk(tree):
                if isinstance(node, ast.ImportFrom):
                    for alias in node.names:
                        full = f"{node.module}.{alias.name}".removeprefix("edgek.")
                        self.imports[module][alias.asname or alias.name] = full
                elif isinstance(node, ast.Compare | ast.Call):
                    self.searches[module] += searches(node)

    def texts(self, module: str, node: ast.expr | None) -> Iterator[str]:
        """Yield the string literals that an expression stands for."""
        imports = self.imports.get(module, {})
        match node:
            case ast.Constant(str(text)):
                yield text
            case ast.JoinedStr(parts) | ast.Tuple(parts) | ast.Set(parts) | ast.List(parts):
                for part in parts:
                    yield from self.texts(module, part)
            case ast.Call(ast.Attribute(attr="compile"), [pattern, *_]):
                yield from self.texts(module, pattern)
            case ast.Call(ast.Attribute(attr="strerror")):
                yield "the text of an errno"
            case ast.Name(name) if name in imports:
                source, _, original = imports[name].rpartition(".")
                yield from self.texts(source, ast.Name(original))
            case ast.Name(name):
                yield from self.texts(module, self.names.get(module, {}).get(name))
            case ast.Attribute(ast.Name(owner), name) if owner in imports:
                yield from self.texts(imports[owner], ast.Name(name))

    def matches(self, module: str) -> Iterator[str]:
        """Yield each phrase that the module looks for, and each word that it seeks in a message."""
        for sought, subject in self.searches[module]:
            for text in filter(WORD.search, self.texts(module, sought)):
                if PROSE.search(text) or is_message(subject):
                    yield text
                    break


def is_message(node: ast.expr) -> bool:
    match node:
        case ast.Name(name) | ast.Attribute(attr=name) | ast.Subscript(slice=ast.Constant(name)):
            return name in MESSAGES
        case ast.BoolOp(values=[inner, *_]) | ast.Call(ast.Attribute(inner, "lower" | "strip")):
            return is_message(inner)
        case ast.Call(ast.Name("str"), [inner]):
            return ast.unparse(inner) == "error" or is_message(inner)
    return False


def searches(node: ast.expr) -> list[tuple[ast.expr, ast.expr]]:
    """Return what an expression looks for, and in what."""
    match node:
        case ast.Compare(left, _, [right]):
            return [(left, right), (right, left)]
        case ast.Call(ast.Attribute(ast.Name("re"), method), [pattern, subject, *_]):
            return [(pattern, subject)] if method in REGEX_METHODS else []
        case ast.Call(ast.Attribute(pattern, method), [subject, *_]) if method in REGEX_METHODS:
            return [(pattern, subject)]
        case ast.Call(ast.Attribute(subject, method), [sought, *_]):
            return [(sought, subject)] if STRING_METHODS.fullmatch(method) else []
    return []


def test_no_module_matches_more_wording_than_is_listed() -> None:
    sources = {
        ".".join(path.relative_to(ROOT).with_suffix("").parts): path.read_text()
        for path in sorted(ROOT.rglob("*.py"))
    }
    scanner = Scanner(sources)
    allowed = FOREIGN | CODES
    matches = {module: list(scanner.matches(module)) for module in sources}
    del matches["api.parsed_texts"]
    new = {
        module: texts for module, texts in matches.items() if len(texts) > allowed.get(module, 0)
    }
    assert not new, f"use a field, a reason code or an error type: {new}"


@pytest.mark.parametrize(
    "line",
    [
        '"may be stale" in text',
        'error.hint == "denied"',
        '"denied" in str(error).lower()',
        '(status["message"] or "").startswith("Copying")',
        "loss.cause == words.LOSS",
        "text.partition(GONE)",
        "text.endswith(os.strerror(13))",
        're.search(f"the claim {name}", text)',
        "PATTERN.search(text)",
    ],
)
def test_each_form_of_a_match_is_found(line: str) -> None:
    head = "from edgek import words\nfrom edgek.words import LOSS as GONE, PATTERN\n"
    words = 'LOSS = "it was lost"\nPATTERN = re.compile("no such")'
    assert list(Scanner({"words": words, "user": head + line}).matches("user"))


def test_the_dashboard_matches_no_message() -> None:
    match = re.compile(
        r"\b(message|problem|hint|remedy)\??\.(includes|startsWith|endsWith|match|indexOf)\("
        r'|(includes\(|With\(|[!=]== )"\w+ \w'
    )
    scripts = [p for p in (ROOT / "server/dashboard").rglob("*.js") if p.parent.name != "vendor"]
    assert [p.name for p in scripts if match.search(p.read_text())] == []
