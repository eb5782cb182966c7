"""The manual's links, topics, manifests and settings are right."""

import ast
import re
import tomllib
from pathlib import Path

import attrs
import pytest

from edgek.api import manifest
from edgek.api.registry import KINDS
from edgek.cli.manual import ALIASES, TOPICS
from edgek.cli.root import run
from edgek.cli.verbs import VERBS
from edgek.config import Config
from edgek.projects import updates
from tests.support.paths import ROOT

MANUAL = sorted((ROOT / "edgek" / "docs").rglob("*.md"))
OTHERS = [ROOT / "README.md", ROOT / "CHANGELOG.md", ROOT / "scripts/bench/README.md"]
PAGES = pytest.mark.parametrize("page", [*OTHERS, *MANUAL], ids=lambda page: page.name)
# The topics and aliases of all releases. One whose page is merged or renamed becomes an alias.
RELEASED = """
    acme adding-a-kind adopt annotations architecture autoscaling backup certificates cli clusters
    compatibility compose compose-keys compose-routes concepts configuration containers daemonsets
    dashboard devices failures fields firewalls folders from-docker gateway git gpus grants helm
    host-state image-updates images ingress install jobs kubernetes-clients lan limits logins
    loops manifests metrics monitoring moving-to-kubernetes moving-volumes networking
    notifications offsite overlays performance protecting-data python-apps quotas recovery
    remote-access replicas roles scale-to-zero security sensors server-side-apply service-accounts
    settledness shares snapshots statefulsets text troubleshooting updates verdicts volume-disks
    volume-files volumes workloads restore-points soak test-hosts tour update-policies
"""


def blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```", page.read_text(), re.M | re.S)


@PAGES
def test_links_lead_somewhere(page):
    for target, anchor in re.findall(r"\]\((?!http)([^)#]*)#?([^)]*)\)", page.read_text()):
        file = page.parent / target if target else page
        assert file.exists(), target
        if anchor:
            titles = re.findall(r"^#+ (.*)", re.sub(r"(?s)```.*?```", "", file.read_text()), re.M)
            assert anchor in [re.sub(r"[^\w -]", "", t).lower().replace(" ", "-") for t in titles]


@PAGES
def test_examples_are_accepted(page):
    for block in blocks(page, "yaml"):
        if block.startswith("apiVersion"):
            assert manifest.load(block.encode(), page.name)
    for block in blocks(page, "toml"):
        assert tomllib.loads(block).keys() <= attrs.fields_dict(Config).keys()


def test_the_tests_that_cover_the_test_hosts_differences_exist():
    page = (ROOT / "edgek" / "docs" / "dev/test-hosts.md").read_text()
    named = re.findall(r"`([\w/]+/test_\w+\.py)(?:::(\w+))?`", page)
    assert named
    for file, test in named:
        assert f"def {test}" in (ROOT / "tests" / file).read_text(), (file, test)


def test_every_page_is_a_topic_once():
    assert sorted(TOPICS) == sorted(page.stem for page in MANUAL), "see GROUPS in cli/manual.py"
    assert not ALIASES.keys() & set(TOPICS)


@pytest.mark.parametrize("topic", RELEASED.split())
def test_a_released_topic_still_opens_a_page(topic, capsys):
    assert run(["help", topic]) == 0
    assert capsys.readouterr().out.startswith("# ")  # A verb of that name would print its usage.


def test_the_readme_lists_every_topic_once():
    manual = (ROOT / "README.md").read_text().partition("\n## The manual\n")[2]
    assert sorted(re.findall(r"\[([\w-]+)\]\(edgek/docs/(?:dev/)?\1\.md\)", manual)) == sorted(
        TOPICS
    )


def figures_in_first_table(page):
    """Map each measure and engine to its figure, without versions and processor times."""
    table = re.search(r"^\| Measure \|.*\n(?:\|.*\n)+", page, re.M)[0]
    (_, *engines), _, *rows = (line.split("|")[1:-1] for line in table.splitlines())
    return {
        (measure.strip(), engine.split()[0]): cell.partition("(")[0].strip()
        for measure, *cells in rows
        for engine, cell in zip(engines, cells, strict=True)
    }


def test_the_readme_has_only_figures_that_were_measured():
    readme = (ROOT / "README.md").read_text()
    performance = (ROOT / "edgek" / "docs" / "performance.md").read_text()
    shown, measured = figures_in_first_table(readme), figures_in_first_table(performance)
    assert shown
    assert shown == {cell: measured.get(cell) for cell in shown}
    in_prose = re.findall(r"\d[\d.,]* (?:s|MB|kB|%)(?!\w)", readme)
    assert [figure for figure in in_prose if f" {figure} |" not in performance] == []


def test_the_page_on_the_command_lists_the_verbs_in_the_order_of_its_help():
    listed = "".join(blocks(ROOT / "edgek" / "docs" / "cli.md", "text"))
    assert re.findall(r"^\S+", listed, re.M) == list(VERBS)


def test_messages_and_pages_name_only_topics_and_pages_that_exist():
    sources = [file for file in (ROOT / "edgek").rglob("*") if file.suffix in (".py", ".js")]
    sections = [alias for alias, (_, heading) in ALIASES.items() if heading]
    for file in [ROOT / "README.md", *MANUAL, *sources]:
        text = re.sub(r'"\n\s*f?"', "", file.read_text())  # joins a string of several lines
        topics = set(re.findall(r"edgek\shelp(?: |\n *)([a-z][\w-]*)", text))
        assert topics <= {*TOPICS, *sections, *(VERBS.keys() - ALIASES.keys())}, file
        assert set(re.findall(r"\bdocs/(?:dev/)?([\w-]+)\.md", text)) <= set(TOPICS), file


def test_the_architecture_shows_the_layers_that_are_enforced():
    tools = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]
    contracts = tools["importlinter"]["contracts"]
    (layers,) = (each["layers"] for each in contracts if each.get("containers") == ["edgek"])
    page = (ROOT / "edgek" / "docs" / "dev/architecture.md").read_text()
    section = page.partition("\n## Packages\n")[2].partition("\n## ")[0]
    enforced = re.findall(r"\w+", " ".join(layers))
    packages = [name for name in enforced if (ROOT / "edgek" / name).is_dir()]
    assert re.findall(r"^\| `(\w+)` \|", section, re.M) == packages


def test_the_table_of_features_names_only_what_exists():
    page = (ROOT / "edgek" / "docs" / "dev/architecture.md").read_text()
    section = page.partition("\n## Where a feature lives\n")[2].partition("\n## ")[0]
    rows = [line.split("|")[2:6] for line in section.splitlines() if line.startswith("| ")][1:]
    assert rows
    for kinds, *cells in rows:
        logic, routes, verbs = (re.findall(r"`(.*?)`", cell) for cell in cells)
        assert set(re.findall(r"\w+", kinds)) <= KINDS.by_name.keys()
        assert set(verbs) <= VERBS.keys()
        for path in (*logic, *(f"server/{route}" for route in routes)):
            assert (ROOT / "edgek" / path).exists(), path


def assert_defined(path, name):
    """The file must define the name itself. Importing it from elsewhere is not enough."""
    scope = ast.parse((ROOT / "edgek" / path).read_text())
    for part in name.split("."):
        defined = {node.name: node for node in scope.body if hasattr(node, "name")}
        assert part in defined, f"{path} does not define {name}"
        scope = defined[part]


@pytest.mark.parametrize("topic", ["architecture", "data-model"])
def test_a_page_on_the_code_names_only_files_and_functions_that_exist(topic):
    page = (ROOT / "edgek" / "docs" / f"dev/{topic}.md").read_text()
    for path in re.findall(r"`(\w+/[\w/]+\.py)`", page):
        assert any(
            (ROOT / top / path).exists() for top in ("", "edgek", "edgek/server", "edgek/projects")
        ), path
    functions = re.findall(r"`(\S+\.py):(\S+?)`", page)
    assert functions
    for path, name in functions:
        assert_defined(re.sub("^updates/", "projects/updates/", path), name)


def test_the_docstring_of_updates_lists_its_parts_in_the_order_of_their_imports():
    folder = Path(updates.__file__).parent
    listed = re.findall(r"^(\w+)(?:\.py|/)  ", updates.__doc__, re.M)
    imported = {}
    for file in set(folder.rglob("*.py")) - {folder / "__init__.py"}:
        names = imported.setdefault(file.relative_to(folder).parts[0].removesuffix(".py"), set())
        for node in ast.walk(ast.parse(file.read_text())):
            if isinstance(node, ast.ImportFrom) and node.module.startswith(updates.__name__):
                names |= {f"{node.module}.{alias.name}".split(".")[3] for alias in node.names}
    assert sorted(listed) == sorted(imported)
    for place, part in enumerate(listed):
        assert imported[part].isdisjoint(listed[:place]), part
