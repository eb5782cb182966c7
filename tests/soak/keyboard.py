"""A terminal at which the owner reads a command's questions, and answers them."""

import os
import re
import threading
import tty
from contextlib import suppress
from typing import Self

ESCAPE = re.compile(r"\x1b\[[\d;?]*[A-Za-z]")
YES_OR_NO = re.compile(r"([^\n]*\?) \[[yY]/[nN]\]: \Z")
WHICH = re.compile(r"((?:^  \w+  .*\n)+)Which\? .*: \Z", re.MULTILINE)
# These ask only whether to do what the command names.
CONSENT = re.compile(
    r"Go on\?|Update \S+ now\?|Undo the update of |Is \S+ switched off|Remove node |Revoke "
)


def answer_to(screen: str, choice: str) -> str | None:
    """Return what the owner types, or None if nothing is asked.

    The owner agrees to a plan. Of data, the owner takes only what `choice`, a pattern, finds."""
    if asked := YES_OR_NO.search(screen):
        is_chosen = choice and re.search(choice, asked[1], re.IGNORECASE)
        return "y" if is_chosen or CONSENT.match(asked[1]) else "n"
    if asked := WHICH.search(screen):
        offered = (line.split(maxsplit=1) for line in asked[1].splitlines())
        return next((key for key, text in offered if choice and re.search(choice, text)), "n")
    return None


class Keyboard:
    """Gives one command a `device` for its input and its errors, and keeps what it shows there."""

    def __init__(self, choice: str) -> None:
        self._choice = choice
        self._shown = b""
        self._own_end, self.device = os.openpty()
        tty.setraw(self.device)
        self._reader = threading.Thread(target=self._read)

    def __enter__(self) -> Self:
        self._reader.start()
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self.device)
        self._reader.join()
        os.close(self._own_end)

    def screen(self) -> str:
        return ESCAPE.sub("", self._shown.decode(errors="replace")).replace("\r", "\n")

    def _read(self) -> None:
        with suppress(OSError):  # The device's last user has closed it.
            while data := os.read(self._own_end, 65536):
                self._shown += data
                if answer := answer_to(self.screen()[-4096:], self._choice):
                    self._shown += f"{answer}\n".encode()
                    os.write(self._own_end, f"{answer}\n".encode())
