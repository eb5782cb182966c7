"""Which cron lines and units `edgek adopt` names."""

import os

import pytest

from edgek.procedures.adopt.checks import mentions
from tests.unit.procedures.adopt.containers import container


@pytest.fixture
def named(tmp_path, monkeypatch):
    """A function that writes files, and returns the lines that name a job."""
    monkeypatch.setattr(mentions, "CRONTABS", (f"{tmp_path}/cron*",))
    monkeypatch.setattr(mentions, "USERS_CRONTABS", ())
    monkeypatch.setattr(mentions, "WHOLE_FILES", (f"{tmp_path}/*.service",))
    db = container(service="db", folder="/srv/webshop")
    db.doc["Mounts"].append({"Type": "volume", "Name": "shop_rows", "Destination": "/db"})

    def named(files):
        for name, text in files.items():
            (tmp_path / name).write_text(text.replace("HERE", str(tmp_path)))
        notes = mentions.notes([db], mentions.jobs())
        return "".join(notes).replace(f"{tmp_path}/", "").splitlines()[1:-1]

    return named


@pytest.mark.parametrize(
    ("command", "names"),
    [
        ("docker exec shop-db-1 dump -phunter2", "shop-db-1"),
        ("docker run -v shop_rows:/from busybox", "shop_rows"),
        ("tar c /var/lib/docker/volumes/shop_rows/_data", "shop_rows"),
        ("cd ~/webshop && docker compose up -d", "webshop"),
        ("docker-compose -p shop restart", "shop"),
        ("docker restart shop-db-10 workshop-db-1", ""),
        ("docker restart shop", ""),
        ("edgek exec shop-db-1 dump", ""),
        ("edgek compose -f /srv/webshop/docker-compose.yml up -d", ""),
    ],
)
def test_a_cron_line_is_named_by_its_place_alone(named, command, names):
    text = f"# docker restart shop-db-1\n\n0 3 * * * root {command}\n"
    assert named({"crontab": text}) == [f"crontab:3 mentions {names}"] * bool(names)


def test_a_job_counts_with_its_script(named):
    files = {
        "dump.sh": "NAME=shop-db-1\ndocker exec $NAME dump\n",
        "crontab": "@daily root cd HERE && ./dump.sh\n@daily root date >> HERE/log\n",
        "log": "docker restarted shop-db-1\n",
        "dump.service": "[Service]\nExecStart=-HERE/dump.sh\n",
        "other.service": "[Unit]\nAfter=docker.service\nDescription=shop-db-1\n",
    }
    assert named(files) == ["crontab:1 mentions shop-db-1", "dump.service mentions shop-db-1"]


def test_files_that_are_no_text_are_passed_over(named, tmp_path):
    os.mkfifo(tmp_path / "pipe.sh")
    (tmp_path / "cron.gone").symlink_to("nowhere")
    (tmp_path / "cron.binary").write_bytes(b"\0docker shop-db-1")
    (tmp_path / "cron.latin").write_bytes(b"@daily root docker stop shop-db-1 caf\xe9\r\n")
    assert named({"crontab": "@daily root HERE/pipe.sh"}) == ["cron.latin:1 mentions shop-db-1"]
