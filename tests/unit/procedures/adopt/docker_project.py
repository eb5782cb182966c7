"""A project's files, and what Docker says of its containers."""

from __future__ import annotations

import pytest

from edgek.api.stored.project_record import MOVING, MOVING_UNTIL
from edgek.cli.console import Terminal
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.needs import grants
from edgek.procedures.adopt.project import plan
from edgek.procedures.adopt.steps import planning
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import LABEL, Container
from edgek.projects.compose.host import Host
from tests.support.paths import FIXTURES

FIXTURE = FIXTURES / "adopted"
OLD, NEW = f"sha256:{'1' * 64}", f"sha256:{'2' * 64}"


class DockerProject:
    """A folder with a project, and a Docker and an agent that answer from these attributes."""

    def __init__(self, folder):
        self.folder, self.containers, self.known, self.options = folder, [], [], None
        self.digests, self.declared = [], {}
        self.moving = {}  # by namespace, the annotation that `edgek status` goes by
        self.until = {}  # likewise, the one that a running command renews
        self.were_under_way = []  # for each move that was shown

    def patch(self, path, changes):
        ((key, value),) = changes["metadata"]["annotations"].items()
        namespace = path.rpartition("/")[2]
        {MOVING: self.moving, MOVING_UNTIL: self.until}[key][namespace] = value
        if key == MOVING and value:
            self.were_under_way.append(bool(self.until.get(namespace)))

    def close(self):
        pass

    def runs(self, service, *mounts, project="shop", image=OLD, running=True, health="", **config):
        labels = {
            "project": project, "service": service, "project.working_dir": str(self.folder),
            "project.config_files": str(self.folder / "compose.yaml"),
        }  # fmt: skip
        config = {"Image": "app", "Env": [], "Entrypoint": None, "Cmd": None, "User": "", **config}
        policy = {"Name": "always", "MaximumRetryCount": 0}
        doc = {
            "Id": f"{project}{service}", "Name": f"/{project}-{service}-1", "Image": image,
            "Created": "2026", "Mounts": mounts, "NetworkSettings": {"Networks": {project: {}}},
            "State": {"Running": running, "Restarting": False, "Health": {"Status": health}},
            "Config": {**config, "Labels": {LABEL + k: v for k, v in labels.items()}},
            "HostConfig": {"RestartPolicy": policy, "PortBindings": {}, "NetworkMode": project},
        }  # fmt: skip
        self.containers.append(Container(doc))

    def volume(self, name, target):
        (self.folder.parent / name).mkdir(exist_ok=True)
        (self.folder.parent / name / "rows").write_text("1")
        return {"Type": "volume", "Name": name, "Destination": target}

    def bind(self, source, target):
        return {"Type": "bind", "Source": str(self.folder / source), "Destination": target}

    def inspect(self, kind, names):
        if kind == "image":
            about = {"Config": {"Volumes": self.declared}, "RepoDigests": self.digests, "Size": 1}
            return [{"Id": id, **about} for id in names]
        about = {"Driver": "local", "Options": self.options}
        return [{"Name": n, "Mountpoint": str(self.folder.parent / n), **about} for n in names]

    def plan(self, text, without=()):
        (self.folder / "compose.yaml").write_text(text)
        return planning.make(self.containers, "shop", "shop", without, {}, (), Terminal())


@pytest.fixture
def site(tmp_path, monkeypatch):
    site = DockerProject(tmp_path / "shop")
    site.folder.mkdir()
    monkeypatch.setattr(docker, "inspect", site.inspect)
    monkeypatch.setattr(cluster, "every", lambda *_: {})
    monkeypatch.setattr(cluster, "host", lambda _: Host())
    monkeypatch.setattr(cluster, "images", lambda: site.known)
    monkeypatch.setattr(cluster, "apply", lambda *_, **__: {"lacks": []})
    monkeypatch.setattr(cluster, "Client", lambda: site)
    for module in (cluster, plan, planning):
        monkeypatch.setattr(module, "local_node", lambda: "pi")
    monkeypatch.setattr(grants, "_add_folder_grant", lambda *_, **__: None)
    monkeypatch.setattr(docker, "info", dict)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.delenv("SUDO_UID", raising=False)
    monkeypatch.setattr("edgek.host.install.grants.ledger.lacks_docker", lambda: False)
    monkeypatch.setattr("edgek.procedures.adopt.needs.firewall.add_to", lambda plan: None)
    return site
