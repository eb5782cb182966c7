"""./data is moved to another disk and replaced by a link, and a new port is taken."""

from __future__ import annotations

import shlex
import shutil

import pytest

from tests.installed.harness import environments

pytestmark = pytest.mark.long

COMPOSE = """\
services:
  app:
    image: localhost/edgek-hello:1
    stop_signal: SIGKILL
    entrypoint: [sleep, "9999"]
    ports: ["8081:80"]
    volumes: ["./data:/data"]
"""
PROTECT = "edgek protect --to /srv/backups --kit ~/kit.txt --yes"


def test_points_and_backups_go_on_behind_the_link(boot):
    host = boot("linked")
    environments.install(host, "--sample")
    shutil.copy(shutil.which("restic"), host.path("/usr/bin/restic"))
    host.run("useradd -m -G edgek pi; echo 'pi ALL=NOPASSWD: ALL' > /etc/sudoers.d/pi")
    host.run("chmod 700 /home/pi; install -d -o pi -m 700 /srv/big")

    def run(line, code=0, keys=""):
        script = shlex.quote(f"set -e; mkdir -p ~/blog; cd ~/blog; {line}")
        done = host.attempt(f"runuser -l pi -c {script} 2>&1", keys, timeout_s=100)
        print(f"$ {line}\n{done.stdout}", flush=True)
        assert done.returncode == code, done.stdout
        return done.stdout

    run("cat > compose.yaml; mkdir data; echo old > data/a", keys=COMPOSE)
    point = run("edgek compose up -d --yes; edgek project snapshot").split()[-1]
    run("edgek compose down; sudo mv data /srv/big/data; ln -s /srv/big/data data")
    said = run("script -qec 'edgek compose up -d' /dev/null", keys="y\n")
    assert said.count("[y/N]") == 1
    assert "arning" not in run("edgek compose up -d")
    run("edgek compose exec -T app sh -c 'echo new > /data/a'")
    assert run("cat /srv/big/data/a") == "new\n"
    assert "/srv/big/data" in run(f"{PROTECT}; edgek data -n blog")
    assert run(f"edgek project restore blog {point} --yes; cat data/a").endswith("\nold\n")

    host.run("systemd-run /opt/edgek/venv/bin/python -m http.server -d /srv/big 8082; sleep 3")
    refusal = run("sed -i s/8081/8082/ compose.yaml; edgek compose up -d", 1)
    assert "in use by a program" in refusal
    run("edgek compose exec -T app true")
