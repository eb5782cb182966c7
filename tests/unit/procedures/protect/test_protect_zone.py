"""The time zone of the nightly backup that `edgek protect` sets up."""

import os
from datetime import datetime
from unittest.mock import Mock
from zoneinfo import ZoneInfo

import pytest

from edgek.api.codec import structure_lenient
from edgek.cli.protect import report
from edgek.procedures import local_time
from edgek.procedures.kit import site

NOW = 1_800_000_000.0


def start_backup(schedule=None):
    client = Mock()
    site.start_backup(client, site.Slot("/backups", "offsite", schedule, "offsite", {}))
    return client


@pytest.mark.parametrize("zone", ["America/Los_Angeles", "Asia/Tokyo"])
def test_a_new_schedule_runs_in_the_hosts_night(monkeypatch, zone):
    monkeypatch.setenv("TZ", zone)
    schedule = structure_lenient(start_backup().post.call_args.args[1])
    assert datetime.fromtimestamp(schedule.next_run(NOW), ZoneInfo(zone)).hour == 3


def test_an_existing_schedule_keeps_its_zone(monkeypatch):
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    client = start_backup({"spec": {}})
    assert client.patch.call_args.args[1]["spec"] == {"suspend": None}


@pytest.mark.parametrize(
    ("link", "zone"),
    [
        ("../usr/share/zoneinfo/Europe/Berlin", "Europe/Berlin"),
        ("/usr/share/zoneinfo/posix/Asia/Tokyo", "Asia/Tokyo"),
        ("/usr/share/zoneinfo/Etc/UTC", "UTC"),
        ("/usr/share/zoneinfo/Mars/Olympus", "UTC"),
    ],
)
def test_the_zone_is_the_target_of_the_hosts_link(monkeypatch, link, zone):
    monkeypatch.delenv("TZ", raising=False)
    monkeypatch.setattr(os, "readlink", {"/etc/localtime": link}.__getitem__)
    assert local_time.zone_name() == zone


@pytest.mark.parametrize("value", ["", "CET-1CEST,M3.5.0,M10.5.0/3", ":/no/such/file", "Europe"])
def test_a_zone_without_a_name_gives_utc(monkeypatch, value):
    monkeypatch.setenv("TZ", value)
    assert local_time.zone_name() == "UTC"


def test_the_report_names_the_zone():
    backup = {"repository": "/b", "schedule": "0 3 * * * Asia/Tokyo", "suspended": False}
    empty = {key: [] for key in ("projects", "unsavedImages", "warnings", "unreachableHosts")}
    found = empty | {"backups": [backup | {"problems": []}], "hosts": 1, "replicas": False}
    assert "Backups go to /b every night at 03:00 Asia/Tokyo.\n" in report.text(found)
