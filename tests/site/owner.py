"""The site's owner runs commands, reads notifications, and keeps a transcript of both."""

from __future__ import annotations

import json
import re
import shlex
import sys
import time
from pathlib import Path

from tests.installed.harness.host import PATIENCE_S, Host
from tests.site import wording
from tests.site.gateway import ADDRESS
from tests.site.site import APPS, PROJECTS, Site
from tests.support.polling import until
from tests.support.services import webhook


class Owner:
    def __init__(self, site: Site, transcript: Path) -> None:
        self.site = site
        self.host: Host = site.one  # where the owner is logged in
        self.transcript = transcript
        self.faults: list[str] = []
        self._inbox = site.gateway.folder / "notifications.jsonl"
        self._seen = len(self._notifications())
        self._news = ""
        self._advised: set[str] = set()
        self._typed: set[str] = set()

    def subscribe(self) -> None:
        """Have notifications sent to the gateway."""
        receiver = webhook.RECEIVER.replace("127.0.0.1", ADDRESS)
        self.site.gateway.spawn("phone", sys.executable, "-c", receiver, str(self._inbox))
        for manifest in (webhook.secret(url=f"http://{ADDRESS}:8099/"), webhook.notifier()):
            self.host.run("edgek apply -f -", json.dumps(manifest))

    def begin(self, event: str) -> None:
        self._news = ""
        self._write(f"======== {event}")

    def end(self) -> None:
        """Wait until `status` has nothing to report."""
        try:
            until(lambda: not self.causes(), "a status without problems and warnings", PATIENCE_S)
        finally:
            self.run("edgek status", code=None)

    def open_steps(self) -> list[str]:
        """Return the commands of the next steps that the owner has read and never run."""
        return sorted(self._advised - self._typed)

    def run(self, command: str, project: str = "", code: int | None = 0, answer: str = "") -> str:
        """Run a command in a project's folder or at home. With an `answer`, it has a terminal."""
        self._read_notifications()
        folder = f"{APPS}/{project}" if project else "~"
        prompt = f"[{time.strftime('%T')}] {self.host.name.rpartition('-')[2]}:{folder}$"
        script = f"script -qec {shlex.quote(command)} /dev/null" if answer else command
        done = self.host.attempt(f"exec 2>&1; set +o pipefail; cd {folder}; {script}", answer)
        said = _without_redrawing(done.stdout) if answer else done.stdout
        self._typed.add(command)
        ending = f"[exit code {done.returncode}]" if done.returncode else ""
        self._write(f"{prompt} {command}\n{said}{ending}")
        if command.startswith(("edgek ", "sudo edgek ")):
            self._judge(said, is_list=command.startswith(("edgek status", "edgek why")))
        assert code in (None, done.returncode), f"{command}: exit {done.returncode}\n{said}"
        return said

    def edit(self, project: str, old: str, new: str, file: str = "compose.yaml") -> None:
        path = self.host.path(f"{APPS}/{project}/{file}")
        assert old in path.read_text()
        path.write_text(path.read_text().replace(old, new))
        self._write(f"(In {project}/{file}, the owner replaces {old!r} with {new!r}.)")

    def follow(self, text: str, about: str, project: str = "", answer: str = "") -> str:
        """Run the command of the next step that has the words `about`, as it is printed."""
        steps = [step for step in wording.next_steps(text) if about in step]
        assert steps, f"no next step has {about!r}:\n{text}"
        return self.run(wording.commands(steps[0])[0], project, answer=answer)

    def look_into(self, project: str, words: str) -> str:
        """Wait for a notification with these words, look around, and return the `status`."""
        until(
            lambda: words in self._read_notifications(), f"a notification of {words!r}", PATIENCE_S
        )
        status = self.run("edgek status", code=None)
        assert words in status
        assert words in self.run(f"edgek why {project}", code=None)
        self.run("edgek project list")
        return status

    def await_status(self, words: str) -> str:
        until(
            lambda: words in self.host.attempt("edgek status").stdout,
            f"{words!r} in status",
            PATIENCE_S,
        )
        return self.run("edgek status", code=None)

    def causes(self) -> list[dict[str, object]]:
        return self.host.status()["causes"]

    def _notifications(self) -> list[str]:
        return self._inbox.read_text().split("\n")[:-1] if self._inbox.exists() else []

    def _read_notifications(self) -> str:
        """Record the unread ones, and return what was news in any since the event began."""
        for sent in map(json.loads, self._notifications()[self._seen :]):
            self._seen += 1
            text = f"{sent['title']}\n{sent['text']}"
            self._write(f"[notification] {text}")
            self._judge(text, is_list=True)
            self._news += text.partition("\nResolved:")[0]
        return self._news

    def _judge(self, text: str, is_list: bool) -> None:
        self.faults += wording.faults(text, PROJECTS, is_list)
        for step in wording.next_steps(text):
            self._advised.update(wording.commands(step))

    def _write(self, text: str) -> None:
        with self.transcript.open("a") as file:
            file.write(f"{text.rstrip()}\n\n")


def _without_redrawing(output: str) -> str:
    """Return a terminal's output with each line of its progress once."""
    lines: list[str] = []
    for drawn in output.splitlines():
        line = re.sub(r"\x1b\[[\d;?]*\w", "", drawn)
        if line == drawn or line not in lines:
            lines.append(line)
    return "\n".join(lines) + "\n"
