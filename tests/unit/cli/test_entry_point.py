"""The entry point ends quietly when Ctrl-C comes before a command has begun."""

import subprocess
import sys

INTERRUPTED = """
import sys
from edgek.cli.main import main

def interrupt(event, arguments):
    if event == "import" and arguments[0] == "click":
        raise KeyboardInterrupt

sys.addaudithook(interrupt)
main()
"""


def test_ctrl_c_during_the_imports_prints_no_traceback():
    argv = [sys.executable, "-c", INTERRUPTED, "status", "--help"]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    assert done.stderr == ""
    assert done.returncode == 130
