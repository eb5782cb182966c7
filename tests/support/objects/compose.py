"""Translates Compose files in memory into objects."""

from __future__ import annotations

import json
import os
import posixpath
import textwrap

import yaml

from edgek.api import manifest
from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.kinds.persistentvolumeclaim import FOLDER
from edgek.projects.compose.draft import Site
from edgek.projects.compose.host import SOURCE, Held, Host
from edgek.projects.compose.reading.loading import load
from edgek.projects.compose.translate import translate
from edgek.sources import objects
from edgek.sources.tree import Tree


class Files(dict):
    def read(self, path):
        if path.startswith(".."):
            raise OSError(13, "it is outside the tree")
        return self.get(path)

    def names(self, path):
        prefix = posixpath.join(path, "")
        below = {name[len(prefix) :].split("/")[0] for name in self if name.startswith(prefix)}
        return sorted(below) or None

    def executable(self, path):
        return path.endswith(".sh")


class Result:
    def __init__(self, text, files=(), host_dir="/srv/app", node="pi", host=None):
        tree = Files({"app/compose.yaml": textwrap.dedent(text).encode()})
        tree.update({f"app/{name}": data for name, data in dict(files).items()})
        self.warnings = []
        project = load(["app/compose.yaml"], tree, {}, default_name="My_App")
        written = translate(project, Site(tree, host_dir, node, host or Host()), self.warnings)
        self.docs = {f"{w.value['kind']}/{w.value['metadata']['name']}": w.value for w in written}
        manifest.load_written(written, "app/compose.yaml")

    def spec(self, name):
        return self.docs[name]["spec"]

    def pod(self, name="web"):
        return self.spec(f"Deployment/{name}")["template"]["spec"]

    def notes(self, name="web"):
        return self.spec(f"Deployment/{name}")["template"]["metadata"].get("annotations", {})

    def container(self, name="web"):
        return self.pod(name)["containers"][0]

    def mounts(self, name="web"):
        sources = {
            v["name"]: {k: v[k] for k in v if k != "name"} for v in self.pod(name)["volumes"]
        }
        mounts = self.container(name)["volumeMounts"]
        return {m["mountPath"]: (sources[m["name"]], m.get("subPath")) for m in mounts}

    def named(self, kind):
        return [name.partition("/")[2] for name in self.docs if name.startswith(f"{kind}/")]


def web(keys, rest="", **site):
    """The service `web`, whose `keys` stand on line 3."""
    return Result(f"services:\n  web: {{image: nginx,\n    {keys}}}\n{rest}", **site)


def claim(name):
    return {"persistentVolumeClaim": {"claimName": name}}


class Applied(Result):
    def __init__(self, root, host, node="pi", **services):
        """Each service is its list of mounts, or all its keys."""
        keys = {k: v if isinstance(v, dict) else {"volumes": v} for k, v in services.items()}
        doc = {"name": "blog", "services": {k: {"image": "x", **v} for k, v in keys.items()}}
        (root / "compose.yaml").write_text(yaml.safe_dump(doc))
        self.warnings, ungranted = [], {}
        options = objects.ComposeOptions(host_paths=bool(node), node=node, survey=lambda _: host)
        project = objects.load([str(root / "compose.yaml")], Tree(), options, "")
        written = objects.translated(project, Tree(), self.warnings, options, ungranted)
        self.ungranted = ungranted["blog"]
        self.docs = {f"{w.value['kind']}/{w.value['metadata']['name']}": w.value for w in written}
        manifest.load_written(written, "compose.yaml")

    def marks(self, name):
        return self.docs[f"PersistentVolumeClaim/{name}"]["metadata"]["annotations"]

    def held(self, **moved):
        """The host of a later apply. `moved` has another `node` or `path` for the data."""
        found = {}
        for name in self.named("PersistentVolumeClaim"):
            marks = self.marks(name)
            path = os.path.normpath(f"{marks[FOLDER]}/{marks.get(ONLY, '')}")
            found[marks[SOURCE]] = Held(name, marks, path, "pi", path)._replace(**moved)
        return Host(folders=found)


def granted(root):
    return Host(has_folder_claims=True, granted=(str(root),))


ANN = "ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="  # The password is "password".
LOGIN = f"middlewares.auth.basicauth.users={ANN}"


def labelled(*labels, rest=""):
    """The service `web`, with its first label on line 6."""
    whole = (
        text if text.lower().startswith("traefik.") else f"traefik.http.{text}" for text in labels
    )
    lines = "".join(f"      - {json.dumps(text)}\n" for text in whole)
    head = "services:\n  web:\n    image: nginx\n    expose: [81, 80, 53/udp]\n    labels:\n"
    return Result(head + lines + rest)


PORTS = "ports: ['8080:80']"


def service(keys):
    """Return the Deployment of a service that was applied on n1."""
    doc = web(f"restart: always, {keys}", node="n1").docs["Deployment/web"]
    doc["metadata"]["namespace"] = "default"
    return yaml.safe_dump(doc)
