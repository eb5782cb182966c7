"""What a command says of an operating system's error that no verb has explained."""

import errno
import re
import subprocess
import sys
from pathlib import Path

from edgek.client.failure import from_os_error

COMPOSE = "services: {web: {image: example.test/web}}"


def test_a_current_folder_that_exists_is_not_blamed():
    assert str(from_os_error(OSError(errno.ENOENT, "No such file"))) == "No such file"


def test_a_replaced_current_folder_is_named_and_the_remedy_works(tmp_path):
    def run(name, remedy):
        script = f"""
            mkdir {name}; cd {name}; rmdir "$PWD"
            mkdir "$PWD"; echo '{COMPOSE}' > "$PWD/compose.yaml"
            {remedy}
            "$0" compose config --services
        """
        argv = ["sh", "-ec", script, Path(sys.executable).with_name("edgek")]
        return subprocess.run(argv, cwd=tmp_path, capture_output=True, text=True, check=False)

    failed = run("first", "")
    assert failed.returncode == 1
    assert "the current folder was removed or unmounted" in failed.stderr
    done = run("second", re.search("`(.*)`", failed.stderr)[1])
    assert (done.returncode, done.stdout) == (0, "web\n"), done.stderr
