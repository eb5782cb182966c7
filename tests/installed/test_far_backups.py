"""The real site with a photo library comes back from a distant NAS. It is one story.

EDGEK_PHOTOS sets the number of thumbnails. With `pytest -s` it shows each command and its time.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.installed.conftest import RUNNING
from tests.installed.harness import environments
from tests.installed.harness.host import Host
from tests.site import nas, photos
from tests.site.site import APPS, Site, lacking

PHOTOS = int(os.environ.get("EDGEK_PHOTOS", "20000"))
LIMIT_S = 1200 + PHOTOS // 50  # of one command
TOLD_WITHIN_S = 600
KIT = "/root/edgek-kit-offsite.txt"
LIBRARY = f"{APPS}/photos/data"
# The data that neither a database nor the visitor changes.
STILL = f"photos/data/thumbs photos/data/{photos.DATABASE} blog/data/html/wp-admin"
FILES = f"""cd {APPS}
    find {STILL} -printf '%p %y %U:%G %m\\n'
    find {STILL} */compose.yaml */.env proxy/Caddyfile -type f -exec md5sum {{}} +"""

pytestmark = [pytest.mark.long, pytest.mark.timeout(2 * LIMIT_S)]


def say(host: Host, line: str) -> str:
    began = time.monotonic()
    done = host.attempt(f"exec 2>&1; {line}", timeout_s=LIMIT_S)
    print(f"\n{host.name}# {line}\n{done.stdout}({time.monotonic() - began:.0f} s)", flush=True)
    assert done.returncode == 0
    return done.stdout


def files(host: Host) -> set[str]:
    return set(host.run(FILES, timeout_s=LIMIT_S).splitlines())


def assert_same_files(host: Host, before: set[str]) -> None:
    differences = sorted(files(host) ^ before)
    assert not differences[:20], f"{len(differences)} lines differ"


def first_backup(host: Host) -> str:
    points = json.loads(host.run("edgek project history photos -o json"))["otherItems"]
    return next(point["name"] for point in points if point["store"] == "backup")


def offsite(host: Host) -> dict:
    return host.get("backupschedule offsite")["status"]


@pytest.fixture(scope="module")
def site(rigs) -> Iterator[Site]:
    if reason := lacking() or nas.lacking():
        pytest.skip(reason)
    site = Site(f"test{os.getpid()}-far")
    RUNNING.extend((site.one, site.two))
    try:
        site.up()
        site.add_photos(PHOTOS)
        site.add_nas()
        yield site
    finally:
        RUNNING.remove(site.one)
        RUNNING.remove(site.two)
        site.down()


@pytest.fixture(scope="module")
def before(site) -> set[str]:
    found = files(site.one)
    assert sum(line.endswith(".webp") for line in found) == PHOTOS
    return found


def test_a_bare_host_starts_again_from_the_kit(site, before):
    began = time.time()
    assert "Not protected" not in say(site.one, f"edgek protect --to {site.nas.repository()} --yes")
    kit = site.one.run(f"cat {KIT}")
    site.one.down()
    site.boot(site.two)
    environments.install(site.two)
    site.two.run(f"rm -r .ssh; umask 077; cat > {KIT}", kit)  # Only the kit lets it into the NAS.
    say(site.two, f"edgek restore --kit {KIT} --yes")
    assert_same_files(site.two, before)
    site.await_writes()
    for project in site.visited():
        assert site.log(project).acknowledged()[0].ended < began
        assert not [write for write in site.missing(project) if write.ended < began], project


def test_one_project_comes_back_while_the_others_serve(site, before):
    point, began = first_backup(site.two), time.time()
    site.two.run(f"rm -r {LIBRARY}/thumbs")
    say(site.two, f"edgek project restore photos {point} --yes")
    assert_same_files(site.two, before)
    site.await_writes()
    for project in ("feeds", "blog", "torrents"):
        assert not [write for write in site.missing(project) if write.sent > began], project
    say(site.two, "edgek project dismiss photos")


def test_one_file_comes_back(site, before):
    file = f"{LIBRARY}/{photos.thumbnail(0)}"
    site.two.run(f"rm {file}")
    say(site.two, f"edgek project restore photos {first_backup(site.two)} --file {file} --yes")
    assert_same_files(site.two, before)


def test_a_stalled_nas_is_told_while_a_second_repository_goes_on(site):
    host = site.two
    stall_during_a_run(site)
    deadline = time.monotonic() + TOLD_WITHIN_S
    with ThreadPoolExecutor() as pool:
        second = pool.submit(say, host, "mkdir /mnt/usb; edgek protect --to /mnt/usb/edgek --yes")
        while not is_told(host):
            assert time.monotonic() < deadline, offsite(host)
            time.sleep(5)
        told = host.attempt("edgek status").stdout
        print(f"\nAfter {time.monotonic() - deadline + TOLD_WITHIN_S:.0f} s:\n{told}", flush=True)
        assert site.nas.repository() in told
        second.result()
    schedules = {each["spec"]["repository"]: each for each in host.get("backupschedules")["items"]}
    assert schedules["/mnt/usb/edgek"]["status"]["phase"] == "Succeeded"


def is_told(host: Host) -> bool:
    entries = host.status()["unsettled"]
    return any((entry["name"], entry["state"]) == ("offsite", "Unsettled") for entry in entries)


def stall_during_a_run(site: Site) -> None:
    site.two.run("edgek annotate backupschedule offsite edgek.dev/run=now --overwrite")
    deadline = time.monotonic() + LIMIT_S
    while not offsite(site.two).get("progress", {}).get("source"):
        assert time.monotonic() < deadline, offsite(site.two)
        time.sleep(1)
    site.nas.stall()


def test_the_backups_go_on_when_the_nas_is_mended(site):
    site.nas.mend()
    deadline = time.monotonic() + LIMIT_S
    while offsite(site.two)["phase"] != "Succeeded":
        assert time.monotonic() < deadline, offsite(site.two)
        time.sleep(5)
    site.two.settle()
