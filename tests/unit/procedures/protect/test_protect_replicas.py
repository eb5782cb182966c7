"""What `edgek protect --replicas` says about the backups after a failover."""

from edgek.client.routes import backups
from edgek.host.install import packages
from edgek.procedures.kit import site
from edgek.procedures.protect import replicas
from edgek.storage.offsite.probe import probe


def test_a_host_without_the_repositorys_disk_is_named(tmp_path, monkeypatch):
    def ask(_client, host, address, secret):
        return probe(f"{tmp_path}/{host}{address}", secret, False, [])

    (tmp_path / "attic/backups").mkdir(parents=True)
    (tmp_path / "attic/backups/config").touch()
    hosts = [{"name": name, "state": "alive"} for name in ("attic", "shed")]
    schedule = {"spec": {}, "status": {"repository": "/backups"}}
    monkeypatch.setattr(site, "hosts", lambda _: hosts)
    monkeypatch.setattr(site, "every", lambda *_: [schedule])
    monkeypatch.setattr(packages, "locate", lambda _: "restic")
    monkeypatch.setattr(backups, "probe", ask)
    (line,) = replicas.backup_warnings(None)
    assert line.startswith("Warning: shed cannot use the repository /backups")
    schedule["spec"]["suspend"] = True
    assert replicas.backup_warnings(None) == []
