"""An owner types the commands of the guides on updates, protection and recovery, on two hosts.

Each command is read from its page, and must print what the page shows, apart from times, sizes
and ids. With `-s`, this test prints the output to put into the pages, in which "…"
marks an omission.
"""

from __future__ import annotations

import os
import pty
import re
import shutil
import subprocess
import termios
from contextlib import suppress
from pathlib import Path

import pytest
import yaml

from edgek.cli import manual
from tests.e2e.conftest import missing
from tests.soak.hosts.base import DATA, run
from tests.soak.hosts.light import LightHosts
from tests.soak.laptop import Laptop
from tests.soak.ledger.images import CRASHING, GOOD
from tests.support.polling import until

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(
        not all(map(shutil.which, ("restic", "sqlite3"))), reason="needs restic and sqlite3"
    ),
]

FOLDER = f"{DATA}/blog"
HOME = "/media/owner"
# Each guide, with the sections that this owner does not follow. test_recovery.py runs "One claim".
GUIDES = {
    "updates": (),
    "data": ("Read it without edgek", "A backup file", "Snapshots"),
    "recovery": ("A project whose data is gone", "One claim", "Moving projects and volumes"),
}
# It needs SSH and an installer. installed/test_replace.py runs it, with other names.
NEED_AN_INSTALLATION = {"edgek node add pi@shed --replace cellar"}
# the name of a point, an id, and a number with its unit
VARIES = re.compile(r"point-[\w-]+|\b[0-9a-f]{7,}\b|\d[\d.]*(?: [KM]?i?B\b|[sm])?")


def transcripts() -> dict[str, list[str]]:
    """Return the commands of the guides, each with the lines of output that its page shows."""
    shown: dict[str, list[str]] = {}
    for name, skipped in GUIDES.items():
        page = manual.text(name)
        for heading in skipped:
            page = page.replace(manual.section(page, heading), "")
        for language, block in re.findall(r"^```(sh|console)\n(.*?)^```", page, re.M | re.S):
            for line in block.splitlines():
                if language == "sh" or line.startswith("$ "):
                    command = line.removeprefix("$ ").partition("  #")[0].strip()
                    output = shown.setdefault(command, [])
                elif line.strip() not in ("", "…"):
                    output.append(line)
    return shown


def is_like(shown: str, printed: str) -> bool:
    """A page may end a line early, with an ellipsis."""
    if shown.endswith("…"):
        return form(printed).startswith(form(shown.removesuffix("…")))
    return form(printed) == form(shown)


def form(line: str) -> str:
    return " ".join(re.sub(r"#+", "#", VARIES.sub("#", line)).split())


def left_on_screen(output: str) -> list[str]:
    """Return the lines of a terminal's output, without those that were drawn over."""
    lines: list[str] = []
    for line in output.split("\r\n"):
        for count in re.findall(r"\x1b\[(\d+)F", line):  # The cursor goes up.
            del lines[-int(count) :]
        lines.append(re.sub(r"\x1b\[[\d;?]*\w|.*\r", "", line))
    return lines


class OwnersHosts(LightHosts):
    """Each host has the owner's home and the project's folder, and both see a NAS."""

    def project_dir(self, node: str) -> str:
        return FOLDER

    def _attach(self, node: str) -> None:
        super()._attach(node)
        self.path(node, HOME).mkdir(exist_ok=True)
        with suppress(FileExistsError):
            self.path(node, "/media/nas").symlink_to(self.repository)


class Owner:
    def __init__(self, site: OwnersHosts, laptop: Laptop) -> None:
        self.site = site
        self.laptop = laptop
        self.node = "node1"
        self.shown = transcripts()
        self.unused = self.shown.keys() - NEED_AN_INSTALLATION
        self.outdated: list[str] = []

    def argv(self, line: str) -> list[str]:
        """The line runs in the project's folder, if this host has that."""
        script = f"export HOME={HOME} TERM=dumb; cd {FOLDER} 2>/dev/null || cd; {line}"
        return self.site.command(self.node, "sh", "-c", script)

    def run(self, line: str) -> str:
        return subprocess.run(self.argv(line), input="", capture_output=True, text=True).stdout

    def follow(self, command: str, code: int = 0, zone: str = "UTC") -> None:
        """Type a command of the guides, and note the lines of the page that it does not print."""
        expected = self.shown[command]
        self.unused.discard(command)
        # The owner is root, and the project has no yesterday.
        line = re.sub(r'"yesterday.*?"|yesterday', "now", command.removeprefix("sudo "))
        printed = self.type(f"export TZ={zone}; {line}", code)
        for shown in expected:
            if not any(is_like(shown, each) for each in printed):
                self.outdated.append(f"{command}: {shown}")

    def type(self, line: str, code: int = 0) -> list[str]:
        """Run the line on a terminal, agree to every question, and return what it printed."""
        ours, theirs = pty.openpty()
        termios.tcsetwinsize(theirs, (50, 200))
        screen = b""
        with subprocess.Popen(self.argv(line), stdin=theirs, stdout=theirs, stderr=theirs) as shell:
            os.close(theirs)
            with suppress(OSError):  # The terminal has no writer left.
                while chunk := os.read(ours, 4096):
                    screen += chunk
                    if screen.lower().endswith(b"[y/n]: "):
                        os.write(ours, b"y\n")
                    if screen.endswith(b"Enter for none): "):
                        os.write(ours, b"\n")
                    if re.search(rb"Which\?[^\n]*: \Z", screen):  # The replica was the newest.
                        os.write(ours, b"2\n")
        os.close(ours)
        lines = left_on_screen(screen.decode())
        print(f"$ {line}", *lines, sep="\n", flush=True)
        assert shell.returncode == code, self.site.report(self.node)
        return lines

    def write(self, text: str) -> None:
        self.type(f"edgek compose exec -T app sh -c 'echo {text} > /data/uploads/a.jpg; sync'")

    def has(self, version: int, text: str) -> None:
        """Wait until that version runs on a database of its own version, with that upload."""
        read = 'echo $VERSION; sqlite3 /data/ledger.db "pragma user_version"'
        line = f"edgek compose exec -T app sh -c '{read}; grep . /data/uploads/a.jpg'"
        expected = [str(version), str(version), text]
        until(lambda: self.run(line).split() == expected, f"the project has {expected}", 120)


def test_the_commands_of_the_guides_print_what_they_show(tmp_path: Path) -> None:
    if why := missing():
        pytest.skip(f"e2e: {why}")
    with OwnersHosts("guides") as site, Laptop(site, tmp_path, lambda _: None) as laptop:
        owner = Owner(site, laptop)
        for chapter in (start, update, protect, go_back, fail_over, start_again, leave_out):
            chapter(owner)
    assert not owner.unused, "the guides have commands that were not run"
    assert not owner.outdated, "the guides show lines that the commands do not print"


def start(owner: Owner) -> None:
    service = {
        "image": f"{owner.laptop.address}/blog:latest",
        "restart": "always",
        "ports": ["8080:8000"],
        "volumes": ["./data:/data"],
        "environment": {"LAPTOP": f"http://{owner.laptop.address}", "UPLOADS": "/data/uploads"},
        "x-edgek": {"data": {"/data": True}},  # A light host has no grants.
    }
    folder = owner.site.path("node1", FOLDER)
    (folder / "data" / "library").mkdir(parents=True)
    (folder / "compose.yaml").write_text(yaml.safe_dump({"services": {"app": service}}))
    owner.site.prepare_project("node1")
    owner.laptop.images.publish(GOOD, "latest")
    owner.type("edgek compose up -d --wait")
    owner.write("first")


def update(owner: Owner) -> None:
    owner.laptop.images.publish(GOOD, "latest")
    owner.follow("edgek compose pull && edgek compose up -d")
    owner.follow("edgek update -n blog app --extend")
    owner.follow("edgek update -n blog app --accept")
    owner.has(2, "first")
    owner.write("second")

    owner.laptop.images.publish(CRASHING, "latest")
    owner.follow("edgek update")
    owner.follow("edgek update -n blog", code=1)
    owner.has(2, "second")
    owner.type("edgek project dismiss blog")

    owner.laptop.images.publish(GOOD, "latest")
    owner.follow("edgek update --all")
    owner.write("third")
    owner.follow("edgek project restore blog --before-update")
    owner.has(2, "second")
    owner.follow("edgek compose up -d --no-retry")
    owner.has(2, "second")
    owner.follow("edgek compose up -d --retry")
    owner.has(4, "second")
    owner.follow("edgek update -n blog app --accept")

    owner.type("edgek data -n blog --leave-out ./data/library")
    assert "data/library" in owner.run("edgek data -n blog")
    owner.type("edgek data -n blog --include ./data/library")
    owner.follow("edgek project snapshot blog")
    owner.follow("edgek project history blog")


def protect(owner: Owner) -> None:
    owner.follow("edgek protect --to /media/nas/backups --replicas", zone="Europe/Berlin")
    owner.follow("edgek data -n blog")


def go_back(owner: Owner) -> None:
    owner.follow("edgek project restore blog", code=1)  # The owner picks no point.
    owner.write("spoilt")
    owner.follow("edgek project restore blog --at yesterday --file ./data/uploads/a.jpg")
    owner.has(4, "second")
    owner.write("spoilt")
    owner.follow('edgek project restore blog --at "yesterday 18:00"')
    owner.has(4, "second")
    assert "The project blog was restored" in owner.run("edgek status")


def fail_over(owner: Owner) -> None:
    kit = owner.run("cat ~/edgek-kit-offsite.txt")
    owner.site.path("node2", f"{HOME}/kit.txt").write_text(kit)
    owner.write("unreplicated")
    owner.site.cut_power("node1")
    owner.node = "node2"
    advice = "edgek node failover node1"
    until(lambda: advice in owner.run("edgek status"), "status names the command", 120)
    owner.follow(advice)
    owner.has(4, "second")
    owner.type("edgek project dismiss blog")


def start_again(owner: Owner) -> None:
    owner.site.renew("node2")
    run("chown", "edgek:", owner.site.path("node2", DATA))  # in place of a grant
    owner.follow("sudo edgek restore --kit kit.txt")
    owner.has(4, "second")


def leave_out(owner: Owner) -> None:
    folder = owner.site.path(owner.node, FOLDER)
    (folder / "media").mkdir()
    (folder / "media" / "film").write_text("large")
    run("chown", "-R", "edgek:", folder / "media")
    project = yaml.safe_load((folder / "compose.yaml").read_text())
    project["services"]["app"]["volumes"].append("./media:/media")
    project["services"]["app"]["x-edgek"]["data"]["/media"] = True
    (folder / "compose.yaml").write_text(yaml.safe_dump(project))
    owner.type("edgek compose up -d --wait")
    assert "folder-media" in owner.run("edgek get pvc -n blog")
    project["services"]["app"]["x-edgek"]["data"]["/media"] = False
    (folder / "compose.yaml").write_text(yaml.safe_dump(project))
    owner.follow("edgek annotate -n blog pvc/folder-media edgek.dev/back-up=false")
    owner.type("edgek compose up -d --wait")  # It must not undo the command.
    owner.type("edgek protect --to /media/nas/backups")
    data, media = yaml.safe_load(owner.run("edgek data blog -o yaml"))["items"]
    assert data["lastBackup"]
    assert (media["lastBackup"], media["scheduled"], media["waived"]) == (None, False, True)
