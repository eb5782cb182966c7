"""`edgek help` shows the manual without an agent."""

import os
import pty
import re
import subprocess
import sys
from pathlib import Path

import pytest

import edgek
from edgek.cli.manual import GROUPS, section
from edgek.cli.root import run

PAGES = sorted((Path(edgek.__file__).parent / "docs").rglob("*.md"))


def test_every_page_is_listed_with_its_title_and_printed_whole(capsys):
    assert run(["help"]) == 0
    overview, topics = capsys.readouterr().out.split("Manual topics:")
    assert "edgek help TOPIC" in overview
    assert PAGES
    for page in PAGES:
        text = page.read_text()
        title = re.search("^# (.*)", text, re.M)[1]
        assert re.search(rf"^  {page.stem} +{re.escape(title)}$", topics, re.M)
        assert run(["help", page.stem]) == 0
        assert capsys.readouterr().out.rstrip() == text.rstrip()


def test_the_topics_are_listed_in_their_groups(capsys):
    assert run(["help"]) == 0
    topics = capsys.readouterr().out.partition("Manual topics:")[2]
    expected = [word for name, group in GROUPS.items() for word in (f"{name}:", *group.split())]
    assert re.findall(r"^ *(\S+)", topics, re.M) == expected


@pytest.mark.parametrize(
    ("topic", "heading"),
    [
        ("host-state", "Save a host's state"),
        ("image-updates", "Unattended updates"),
        ("loops", "Control loops"),
        ("offsite", "Read it without edgek"),  # Recovery kits send their readers there.
        ("overlays", "Overlays"),
        ("replicas", "Replicas"),
        ("restore-points", "Restore points"),
        ("scale-to-zero", "Scale to zero"),
        ("server-side-apply", "Server-side apply"),
        ("text", "How text is printed"),
        ("volume-disks", "Put volumes on another disk"),
    ],
)
def test_an_alias_shows_the_page_with_its_section(topic, heading, capsys):
    assert run(["help", topic]) == 0
    assert f"## {heading}\n" in capsys.readouterr().out


def test_a_section_has_its_subsections_and_does_not_end_at_a_comment():
    wanted = "## Ports\n\n```sh\n# a comment\n```\n\n### More\n\nText."
    page = f"# Title\n\n## First\n\n### Ports\n\n{wanted}\n\n## Last\n\nThe end.\n"
    assert section(page, "Ports") == wanted
    assert section(page, "Last") == "## Last\n\nThe end."


@pytest.mark.parametrize("verb", ["scale", "rollout status"])
def test_a_verb_without_a_page_shows_its_own_help(verb, capsys):
    assert run(["help", *verb.split()]) == 0
    assert capsys.readouterr().out.startswith(f"Usage: edgek {verb} ")


@pytest.mark.parametrize(
    ("topic", "hint"), [("bakup", "did you mean backup?"), ("../OPERATING", "the topics are: ")]
)
def test_a_wrong_topic_names_the_nearest(topic, hint, capsys):
    assert run(["help", topic]) == 1
    assert hint in capsys.readouterr().err


def test_a_terminal_gets_the_pager(tmp_path):
    pager = tmp_path / "pager"
    pager.write_text(f"#!/bin/sh\ncat > {tmp_path}/paged\n")
    pager.chmod(0o755)
    leader, follower = pty.openpty()
    with open(leader, "rb"), open(follower, "rb"):
        subprocess.run(
            [sys.executable, "-m", "edgek.cli.main", "help", "backup"], check=True, timeout=60,
            stdin=follower, stdout=follower,
            env={**os.environ, "PAGER": str(pager), "TERM": "xterm"},
        )  # fmt: skip
    assert (tmp_path / "paged").read_text().startswith("# Protecting data\n\n## Backups\n")
