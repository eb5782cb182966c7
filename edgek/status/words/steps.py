"""Turns a verdict's remedy into steps for a Compose project's owner. The first is the next one."""

from __future__ import annotations

import re
from collections.abc import Iterator

from edgek.api.advice import command, namespace_flag
from edgek.api.apps import Deployment
from edgek.api.core import Service
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.pod import Pod
from edgek.api.policies import WorkloadPolicy
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import Cause
from edgek.projects import wording
from edgek.projects.project import Project, compose_name
from edgek.status.words.terms import Terms

_ALTERNATIVE = r"[,;] or |; otherwise |; else |; (?=(?:if|to|for|a) |`)"
_THEN = "; then "
_COMMAND = r"`[^`]*`|(?:^|(?<=: ))(?P<bare>(?:sudo )?edgek (?:'[^']*'|[^;,'`])+)"
_IN_FILE = " in the Compose file{apply}"
_CHECK_NAME = f"correct the image's name{_IN_FILE}"
_LOG_IN = "store a login as `edgek help images` shows"
_LOGIN = r"run `edgek create secret [^`]*` and (?:`[^`]*`|name it in imagePullSecrets)"
# The advice for objects, which members of every release write, and that for a project.
_ADVICE = {
    "^check the name|(?<=else )check the name": _CHECK_NAME,
    f"correct its name: {wording.EDIT_FILE}": _CHECK_NAME,
    f"^if it is private, {_LOGIN}": f"{_CHECK_NAME}; if it is private, {_LOG_IN}",
    _LOGIN: _LOG_IN,
    "^(?=run `edgek image push|bring the image with)": f"{_CHECK_NAME}; if the name is right, ",
    " in the manifest, or run `edgek set image [^`]*`": _IN_FILE,
    "imagePullPolicy: IfNotPresent": "`pull_policy: missing`",
    f": {wording.EDIT_FILE}": _IN_FILE,
    "^publish another port( in the Compose file)?": f"publish another port{_IN_FILE}",
    " in the Compose file, stop other services": f"{_IN_FILE}, or stop other services",
    "(?<=to an unused address of the hosts' LAN)$": "{apply}",
    ", and run (?=`edgek volume rm)": ", and remove some; to remove one through edgek, run ",
    "give that up with `edgek delete pv [^`]*`": "give that up as `edgek help recovery` shows",
    "on purpose, run `edgek label [^`]*`": "on purpose, mark it as `edgek help clusters` shows",
    r"move it back with (`edgek project move \S+ (\S+)`)": r"once \2 is up, move it back with \1",
}


def of(cause: Cause, terms: Terms, snapshot: Snapshot) -> list[str]:
    """Return the alternatives in the cause's remedy, in their order."""
    project = cause.key.namespace
    text = re.sub(_COMMAND, lambda it: f"`{it[0]}`" if it["bare"] else it[0], cause.remedy)
    for old, new in _commands(project, snapshot) if project else ():
        text = text.replace(f"`{old}`", new)
    apply = _how_to_apply(project, snapshot)
    for pattern, advice in _ADVICE.items():
        text = re.sub(pattern, advice.format(apply=apply), text)
    shown = f"the command that `{command('why', cause.key)}` shows"
    text = re.sub("`edgek patch [^`]*`", shown, text)
    return list(dict.fromkeys(map(terms.reworded, _alternatives(text, terms))))


def _alternatives(text: str, terms: Terms) -> list[str]:
    """Split a remedy. A step after the last alternative follows each of them."""
    *earlier, last = terms.split(text, _ALTERNATIVE)
    afterwards = terms.split(last, _THEN)[1:]
    ways = [_THEN.join((way, *afterwards)) for way in earlier if way]
    return [*ways, last] if last else ways


def _how_to_apply(project: str, snapshot: Snapshot) -> str:
    """Return what follows an edit of the Compose file. A project from git has no `up`."""
    services = filter(compose_name, Project(project, snapshot).workloads() if project else ())
    has_up = all(map(wording.has_up, services))
    return ", and run `edgek compose up -d`" if has_up else ", and push it"


def _commands(project: str, snapshot: Snapshot) -> Iterator[tuple[str, str]]:
    """Yield the commands for the project's objects, each with what its owner does instead."""
    for pod in snapshot.list(Pod, project):
        if restart := wording.compose_command("restart", pod, snapshot):
            yield str(command("delete", pod.key)), f"`{restart}`"
            yield f"edgek get pods{namespace_flag(pod.key)}", f"`edgek compose -p {project} ps`"
    for service in filter(compose_name, snapshot.list(Deployment, project)):
        update = wording.update(service)
        yield str(command("update", service.key)), f"`{update}`"
        yield str(command("rollout accept", service.key)), f"`{update} --accept`"
        yield str(command("rollout retry", service.key)), f"`{wording.retry(service)}`"
    for claim in snapshot.list(PersistentVolumeClaim, project):
        dismiss = f"edgek dismiss pvc/{claim.key.name} -n {project}"
        yield dismiss, f"`edgek project dismiss {project}`"
    for cls in (Deployment, Service, WorkloadPolicy, PersistentVolumeClaim):
        for obj in filter(compose_name, snapshot.list(cls, project)):
            yield str(command("edit", obj.key)), wording.EDIT_FILE
