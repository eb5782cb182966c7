"""The entry point. It answers `--help` and `--version` without importing click."""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import NoReturn


def main() -> NoReturn:
    try:
        code = _run(sys.argv[1:])
        sys.stdout.flush()
    except BrokenPipeError:
        code = 1  # The reader closed the pipe.
    except KeyboardInterrupt:
        code = 130  # Ctrl-C came while the commands were being imported.
    sys.stderr.flush()
    os._exit(code)  # Normal interpreter shutdown would take a fifth of a short call.


def _run(arguments: list[str]) -> int:
    if "_EDGEK_COMPLETE" in os.environ:
        from click.shell_completion import add_completion_class

        from edgek.cli.host.completion import Bash

        add_completion_class(Bash)
    else:
        if arguments in ([], ["--help"], ["-h"]):
            from edgek.cli.verbs import overview

            sys.stdout.write(overview())
            return 0
        if arguments == ["--version"]:
            from edgek import __version__

            sys.stdout.write(f"edgek {__version__}\n")
            return 0
    from edgek.cli.root import run

    return run(arguments)


if __name__ == "__main__":
    main()
