"""The seven steps of docs/compose.md and a sweep, on hosts with half a core, 1 GB and a slow disk.

The sample project also holds a photo library and a PostgreSQL that pgbench keeps busy.
EDGEK_PHOTOS and EDGEK_DATABASE_MB make them smaller. The tests run in order. With `-s`, each
command's time is printed, and how long the notes were not served during the undo and the failover.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path

import pytest

from edgek.client.failure import Failure
from edgek.host.install import sample
from edgek.host.install.system import VENV
from tests.installed.harness import board, cache, reader, seven_steps
from tests.installed.harness.first_install import APT, assert_serves
from tests.installed.harness.host import Host
from tests.installed.harness.tours import INSTALL, Step, tours
from tests.site import photos
from tests.support.polling import until, until_equal

PATIENCE_S = 3600  # for one command, so that the only limits within reach are the product's
pytestmark = [pytest.mark.long, pytest.mark.timeout(2 * PATIENCE_S)]

PHOTOS = int(os.environ.get("EDGEK_PHOTOS", "200000"))
DATABASE_MB = int(os.environ.get("EDGEK_DATABASE_MB", "500"))
SCALE = DATABASE_MB // 15 + 1  # Each unit of pgbench's scale takes 15 MB.
COMPLETIONS = 40
LIBRARY = f"{seven_steps.DATA}/library"
BACKUPS = "/mnt/backups"
SERVICES = """
  db:
    image: postgres:17
    restart: unless-stopped
    command: postgres -c max_wal_size=128MB
    environment: {POSTGRES_PASSWORD: x}
    volumes: ["./db:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h localhost -U postgres, interval: 10s, start_period: 10m}
  visitors:
    image: postgres:17
    restart: unless-stopped
    init: true
    environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: x}
    command: sh -c 'while :; do pgbench -n --rate 20 --time 600 > /dev/null 2>&1; sleep 5; done'
"""
IN_DATABASE = "edgek compose -p notes exec -T db"
# Each of pgbench's transactions adds the same amount to an account and to the history.
IS_WHOLE = f"""select count(*) = {SCALE * 100_000}
    and sum(abalance) = (select coalesce(sum(delta), 0) from pgbench_history)
    from pgbench_accounts"""
JOINED = "Both boards are members."
ENDED_BY_FORCE = (
    r"Watchdog timeout|timed out\.|result '(timeout|watchdog|oom-kill)'|OOM killer"
    r"|edgek(-fencer)?\.service: .*code=(killed|dumped)|Traceback"
)
SEEN: set[tuple[str, str, str]] = set()  # a rig, a member, and a state that it has given the member


def type_in(host: Host, *steps: Step | str) -> None:
    for step in steps:
        began = time.monotonic()
        reader.on_a_terminal(host, Step("", step) if isinstance(step, str) else step, PATIENCE_S)
        print(f"That took {time.monotonic() - began:.0f} s.")


@contextmanager
def outage_printed(host: Host):
    """Ask for the notes each second, outside the board's limits, and print the longest gap."""
    curl = ["ip", "netns", "exec", host.netns, "curl", "-fsm", "5", "localhost:8080"]
    answered = [time.monotonic()]
    ended = threading.Event()

    def visit() -> None:
        while not ended.wait(1):
            if subprocess.run(curl, capture_output=True).returncode == 0:
                answered.append(time.monotonic())

    visitor = threading.Thread(target=visit)
    visitor.start()
    try:
        yield
        until(lambda: seven_steps.page(host), "the notes are served", PATIENCE_S)
    finally:
        ended.set()
        visitor.join()
    gaps = [later - earlier for earlier, later in pairwise([*answered, time.monotonic()])]
    print(f"The notes were not served for {max(gaps):.0f} s.")


def installed(boot, name: str) -> Host:
    host = boot(name, debian=13, board=True)
    shutil.copy(cache.one_file("amd64"), host.path("/home/pi"))
    type_in(host, tours()[INSTALL][0])
    host.run(f"{APT} install --no-install-recommends curl", timeout_s=PATIENCE_S)
    return host


def watch_members(host: Host) -> None:
    """Note each state that the host gives a member until it is off."""

    def watch() -> None:
        while host.cgroup.exists():
            with suppress(Failure, OSError):
                SEEN.update((host.name, *member) for member in host.members().items())
            time.sleep(0.2)

    threading.Thread(target=watch, daemon=True).start()


def settle(host: Host) -> None:
    host.run(f"edgek wait --settled --timeout {PATIENCE_S}s", timeout_s=PATIENCE_S)


def ask(host: Host, query: str) -> str:
    return host.attempt(f"{IN_DATABASE} psql -qAtU postgres", query, PATIENCE_S).stdout.strip()


def assert_has_the_project(host: Host) -> None:
    """The notes are served, the library is whole, and the database is consistent and in use."""
    seven_steps.assert_has_the_notes(host)
    count = f"find {LIBRARY}/thumbs -type f -size {photos.THUMBNAIL_BYTES}c | wc -l"
    assert int(host.run(count, timeout_s=PATIENCE_S)) == PHOTOS
    for path in map(photos.thumbnail, range(0, PHOTOS, 100)):
        assert host.path(f"{LIBRARY}/{path}").read_bytes() == photos.content(path)
    assert until(lambda: ask(host, IS_WHOLE), "the database answers", PATIENCE_S) == "t"
    writes = "select count(*) from pgbench_history"
    before = int(until(lambda: ask(host, writes), "the database answers", PATIENCE_S))
    until(lambda: int(ask(host, writes) or 0) > before, "the visitors write", PATIENCE_S)


def assert_is_unharmed(host: Host, dead: str = "") -> None:
    """Nothing on the host was ended by force, and it has declared no other than `dead` dead."""
    memory = host.board.groups["memory"]
    assert board.counters(memory / "memory.oom_control")["oom_kill"] == 0
    journal = host.run("journalctl --no-pager")
    assert "edgek.service" in journal
    assert [line for line in journal.splitlines() if re.search(ENDED_BY_FORCE, line)] == []
    # A host takes over the work of a member that it has declared dead.
    assert dead or "ownership.changed" not in journal.partition(JOINED)[2]
    states = {(member, state) for rig, member, state in SEEN.copy() if rig == host.name}
    assert states
    assert {member for member, state in states if state == "dead"} <= {dead}
    peak = int((memory / "memory.max_usage_in_bytes").read_text()) >> 20
    print(f"{host.name} has used at most {peak} MiB with its cache, and saw {sorted(states)}.")


@pytest.fixture(scope="module")
def cellar(boot) -> Host:
    return installed(boot, "cellar")


@pytest.fixture(scope="module")
def attic(boot) -> Host:
    return boot("attic", debian=13, board=True)


@pytest.fixture(scope="module")
def kit(tmp_path_factory) -> Path:
    """Where the owner keeps the recovery kit."""
    return tmp_path_factory.mktemp("board") / "kit"


def test_a_second_board_joins_while_the_first_is_busy(cellar, attic):
    cellar.run(f"echo {attic.address} attic >> /etc/hosts")
    watch_members(cellar)
    watch_members(attic)
    make = f"runuser -u pi -- {VENV}/bin/python - /home/pi/library {PHOTOS}"
    with ThreadPoolExecutor() as pool:
        library = pool.submit(cellar.run, make, Path(photos.__file__).read_text(), PATIENCE_S)
        type_in(cellar, tours()[INSTALL][1])
        attic.run(f"{APT} install --no-install-recommends curl", timeout_s=PATIENCE_S)
        library.result()
    until_equal(attic.members, {"cellar": "alive", "attic": "alive"}, PATIENCE_S)
    assert_serves(attic)
    for host in (cellar, attic):
        host.run(f"echo {JOINED} | systemd-cat")
    assert_is_unharmed(cellar)
    assert_is_unharmed(attic)


def test_the_project_starts(cellar, attic):
    with cache.postgres().open("rb") as archive:
        cache.sh(*cellar.command("edgek", "image", "import", "-"), stdin=archive)
    (start,) = seven_steps.steps(seven_steps.START)
    copy, _, up = start.command.rpartition(" && ")
    type_in(cellar, copy, "mv ~/library data")
    cellar.run("cat >> /home/pi/notes/compose.yaml", SERVICES)
    type_in(cellar, up, f"sudo {IN_DATABASE} pgbench -U postgres -iq -I dtGp -s {SCALE} postgres")
    cellar.path(f"{seven_steps.DATA}/photo").write_bytes(seven_steps.PHOTO)
    assert int(ask(cellar, "select pg_database_size('postgres')")) >= DATABASE_MB * 10**6
    assert_has_the_project(cellar)
    assert_is_unharmed(cellar)
    assert_is_unharmed(attic)


def test_an_upgrade_is_undone(cellar, attic):
    old_version = seven_steps.running_version(cellar)
    type_in(cellar, *seven_steps.steps(seven_steps.UPGRADE))
    assert seven_steps.running_version(cellar) == "2" != old_version
    with outage_printed(cellar):
        type_in(cellar, *seven_steps.steps(seven_steps.UNDO))
    assert seven_steps.running_version(cellar) == old_version
    assert_has_the_project(cellar)
    assert_is_unharmed(cellar)
    assert_is_unharmed(attic)


def test_a_backup_mends_a_mistake(cellar, attic, kit):
    """Both hosts must reach the backups, so the guide's folder is named by SFTP."""
    attic.run(f"install -d -o pi {BACKUPS}")
    (protecting,) = seven_steps.steps(seven_steps.PROTECT)
    type_in(cellar, protecting.command.replace(BACKUPS, f"sftp:pi@{attic.address}:{BACKUPS}"))
    shutil.copy(cellar.path(seven_steps.KIT), kit)
    type_in(cellar, *seven_steps.steps(seven_steps.MISTAKE))
    assert_has_the_project(cellar)
    assert_is_unharmed(cellar)
    assert_is_unharmed(attic)


def test_a_sweep_brings_its_results(cellar, attic):
    program = "sh -c 'echo $JOB_COMPLETION_INDEX > /out/index'"
    type_in(
        cellar,
        "sudo edgek label node attic edgek.dev/part-time=true",
        f"sudo edgek create job fit --image {sample.IMAGE} --completions {COMPLETIONS} "
        f"--requests cpu=1 --results /out=results --follow -- {program}",
        "sudo edgek label node attic edgek.dev/part-time-",
    )
    found = cellar.run("edgek volume cp results:/ out >&2; find out -name index -exec cat {} +")
    assert sorted(map(int, found.split())) == list(range(COMPLETIONS))
    assert cellar.get("job fit")["status"].get("failed", 0) == 0
    assert_is_unharmed(cellar)
    assert_is_unharmed(attic)


def test_the_project_fails_over(cellar, attic):
    protecting, failing_over = seven_steps.steps(seven_steps.REPLICAS)
    type_in(cellar, protecting)  # It asks whether this project may have a long freeze.
    assert_is_unharmed(cellar)
    assert_is_unharmed(attic)

    cellar.cut_power()
    until_equal(lambda: attic.members()["cellar"], "dead", PATIENCE_S)
    with outage_printed(attic):
        type_in(attic, failing_over)
    assert_has_the_project(attic)
    assert_is_unharmed(attic, dead="cellar")


def test_the_kit_brings_the_project_to_a_new_board(cellar, attic, kit, boot):
    cellar.down()
    attic.run("edgek uninstall", timeout_s=PATIENCE_S)  # From now on, it only holds the backups.
    new = installed(boot, "new")
    watch_members(new)
    shutil.copy(kit, new.path(seven_steps.KIT))
    type_in(new, *seven_steps.steps(seven_steps.LOSS))
    assert_has_the_project(new)
    settle(new)
    assert_is_unharmed(new)
