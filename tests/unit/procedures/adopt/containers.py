"""Containers as `docker inspect` describes them."""

from edgek.procedures.docker.docker import LABEL, Container


def container(project="shop", service="app", folder="/srv/shop", files="", **more):
    """`more` has `binds` by target, `ports` by target, `id`, `created` and keys of the Config."""
    labels = {
        "project": project,
        "service": service,
        "project.working_dir": str(folder),
        "project.config_files": str(files),
    }
    binds = more.pop("binds", {}).items()
    ports = {to: [{"HostIp": "", "HostPort": at}] for to, at in more.pop("ports", {}).items()}
    doc = {
        "Id": project + service,
        "Name": f"/{project}-{service}-1",
        "Image": more.pop("id", "sha256:1"),
        "Created": more.pop("created", "2026"),
        "State": {"Running": True},
        "Mounts": [{"Type": "bind", "Source": str(at), "Destination": to} for to, at in binds],
        "HostConfig": {"PortBindings": ports},
    }
    config = {"Image": "app", "Env": [], "Entrypoint": None, "Cmd": None, "User": "", **more}
    config["Labels"] = {LABEL + key: value for key, value in labels.items()}
    return Container({**doc, "Config": config})
