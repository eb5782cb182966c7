"""Judges what edgek prints on a site that has only Compose projects."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

KUBERNETES_WORD = re.compile(
    r"\b(deploy(ment)?|pod|claim|pvc?|persistentvolume\w*|replicaset|statefulset|daemonset|rollout"
    r"|namespace|workload|template|manifest|annotat(e|ion)|patch|kubectl|configmap|endpoint|probe"
    r"|selector|spec|(?<!edgek )node|\w+BackOff|ErrImage\w+|\w+Pressure|backupschedule|restorepoint"
    r"|volumereplica|(replica|workload)policy)s?\b|\bservice/|\bfolder-(data|caddyfile)\b",
    re.IGNORECASE,
)
PROGRAM = "(?:edgek|sudo|cd|findmnt)"
# An indented line is a command, unless it is a sentence about edgek.
INDENTED = rf"^ +({PROGRAM} [^`\n]+)(?<!\w\.)$"
# A command also stands in backticks, or after a colon at the end of its line.
COMMAND = re.compile(rf"`({PROGRAM} [^`]+)`|: ({PROGRAM} [^`\n]+)$|{INDENTED}", re.MULTILINE)
# The commands of a block are run in a row, as one step.
BLOCK = re.compile(rf"{INDENTED}(?:\n{INDENTED})*", re.MULTILINE)
# A step has a label, or introduces a block of commands.
NEXT_STEP = re.compile(
    rf"^.*(?:\n{INDENTED})+|^ *(?:Next|[Rr]emedy|hint): (?P<step>.*)", re.MULTILINE
)
# edgek lists the grants that it is about to give. One that it then gives is no step.
GIVEN_GRANT = re.compile(r"\n +sudo edgek host (folder \S+ ).*(?=(?s:.*)Granted: \1)")
ALTERNATIVE = re.compile(r"[,;] or |\. (Or|Otherwise)\b")
CHOICES = re.compile(r" ?`edgek why \S+` has the other choices\.|Other choices:(\n +- .*)+")
LOG_LINE = re.compile(r"^ *\S* +\| .*\n?", re.MULTILINE)
AGENT_FIGURE = re.compile(r"(?=[A-Z][\w ]+: )[\w :]{12} \S")
# These only say where to read more.
REFERENCE = re.compile(r"edgek (status|doctor|data -A|help \S+)")
# `status`, `why` and notifications list messages. Other commands have a plan and a result.
NEXT_IN_LIST = re.compile(r"\n\n|\n(?=- |(?:Unsettled|Warning|Settling)  )")
QUESTION = re.compile(r"\[y/N\]: ")


def commands(text: str) -> list[str]:
    """Return the commands that a text advises, without the other choices."""
    found = COMMAND.findall(CHOICES.sub("", text))
    every = dict.fromkeys(map("".join, found))
    return [command for command in every if not REFERENCE.fullmatch(command)]


def next_steps(text: str) -> list[str]:
    found = NEXT_STEP.finditer(CHOICES.sub("", GIVEN_GRANT.sub("", text)))
    return [it["step"] or it[0] for it in found]


def faults(text: str, projects: Iterable[str], is_list: bool) -> Iterator[str]:
    """Yield each line with a word of Kubernetes, and each message with several next steps."""
    is_below_projects = False
    for line in LOG_LINE.sub("", text).splitlines():
        is_below_projects |= line.startswith("Node: ")
        is_figure = is_below_projects and AGENT_FIGURE.match(line)
        if is_figure and commands(line):
            yield f"a further step among the figures: {line}"
        if is_figure and not any(project in line for project in projects):
            continue
        if word := KUBERNETES_WORD.search(line):
            yield f"the word {word[0]!r} in: {line}"
    for message in (NEXT_IN_LIST if is_list else QUESTION).split(GIVEN_GRANT.sub("", text)):
        steps = next_steps(message)
        advised = commands(BLOCK.sub(r"  \1", message))
        if steps[1:] or advised[1:] or any(map(ALTERNATIVE.search, steps)):
            yield f"more than one next step in:\n{message}"
