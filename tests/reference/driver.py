"""Plays a scenario to Kubernetes or to edgek, acts as the kubelet, and writes a transcript.

A scenario in fixtures/reference is a list of steps. After each step the controllers run until they
are idle. The transcript then shows the pods that were created or deleted, and the objects whose
state changed. It leaves out what is random: times, hashes and generated names. The changes of one
step are sorted, because Kubernetes makes them concurrently.

    create KIND NAME: PATCH    create the kind's object from objects.yaml, with a merge patch
    patch KIND NAME: PATCH     change an object with a merge patch
    image KIND NAME IMAGE      change the image in the pod template
    undo KIND NAME             take the template from the previous ControllerRevision
    delete KIND NAME [POLICY]  delete an object, with that propagation policy
    own KIND NAME KIND NAME    make the first object an owner of the second, which blocks it
    delete_namespace           delete the scenario's namespace
    ready POD, unready POD     the kubelet reports that the pod runs, and whether it is ready
    exit POD CODE              the kubelet reports that the pod has ended
    stop POD                   the kubelet finishes the deletion of the pod
    run                        `stop` and `ready`, one pod at a time, until no pod waits
    wait                       let time pass until something changes
    sleep SECONDS              let that much time pass
    align                      let time pass until a minute has just begun

POD is the beginning of a pod's label in the transcript, and means the oldest pod that matches. A
`$` stands for a prefix that is unique to the scenario, for the names of cluster-wide objects, and
SCENARIO for the scenario's name, which is also its namespace.
"""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime
from pathlib import Path

import yaml

from tests.reference.sides import LABEL, is_namespaced
from tests.support.paths import FIXTURES

FOLDER = FIXTURES / "reference"
OBJECTS = {doc["kind"]: doc for doc in yaml.safe_load_all((FOLDER / "objects.yaml").read_text())}
SCENARIOS = {
    f"{file.stem}-{name}": steps
    for file in sorted(FOLDER.glob("scenarios/*.yaml"))
    for name, steps in yaml.safe_load(file.read_text()).items()
}
WAIT_S = 100
NAMESPACE_S = 8  # Kubernetes begins to empty a deleted namespace after 5 s.
ROUNDS_MAX = 40


def recording(scenario: str) -> Path:
    return FOLDER / "recordings" / f"{scenario}.txt"


class Driver:
    def __init__(self, side, scenario: str) -> None:
        self.side, self.scenario = side, scenario
        self.objects: dict[str, dict] = {}  # by uid, oldest first
        self.shown: dict[str, str] = {}
        self.first_runs: dict[str, str] = {}
        self.revisions: dict[str, str] = {}  # the image of each ControllerRevision, by name
        self.lines: list[str] = []

    def play(self) -> str:
        for step in SCENARIOS[self.scenario]:
            ((line, patch),) = step.items() if isinstance(step, dict) else [(step, None)]
            self.lines.append(line if patch is None else f"{line} {_flow(patch)}")
            line, patch = self._expand([line, patch])
            verb, *words = line.split()
            try:
                getattr(self, verb)(*words, *([] if patch is None else [patch]))
            except LookupError as error:
                self.lines.append(f"    cannot go on: {error!r}")
                break
            if verb not in ("run", "wait", "sleep", "align"):
                self._observe()
            self._show_objects()
        return "\n".join([*self.lines, ""]).replace(f"{self.scenario}-", "$")

    # --- what a user does ------------------------------------------------------------------

    def create(self, kind: str, name: str, patch: dict | None = None) -> None:
        meta = {"name": name}
        if is_namespaced(kind):
            meta["namespace"] = self.scenario
        else:
            meta["labels"] = {LABEL: self.scenario}
        doc = _merged(_merged(self._expand(OBJECTS[kind]), {"metadata": meta}), patch or {})
        self.side.create(doc)
        if "status" in doc:
            self.side.put_status(doc)

    def patch(self, kind: str, name: str, patch: dict) -> None:
        doc = self._pod(name) if kind == "Pod" else self._get(kind, name)
        self.side.replace(_merged(doc, patch))

    def image(self, kind: str, name: str, image: str) -> None:
        (container,) = self._get(kind, name)["spec"]["template"]["spec"]["containers"]
        template = {"spec": {"containers": [{**container, "image": image}]}}
        self.patch(kind, name, {"spec": {"template": template}})

    def undo(self, kind: str, name: str) -> None:
        previous = sorted(self._all("ControllerRevision"), key=lambda doc: doc["revision"])[-2]
        template = {**previous["data"]["spec"]["template"], "$patch": None}
        self.patch(kind, name, {"spec": {"template": template}})

    def delete(self, kind: str, name: str, cascade: str = "Background") -> None:
        doc = self._pod(name) if kind == "Pod" else self._get(kind, name)
        self.side.delete(doc, cascade=cascade)

    def own(self, kind: str, name: str, *dependent: str) -> None:
        owner, meta = self._get(kind, name), self._get(*dependent)["metadata"]
        ref = {"apiVersion": owner["apiVersion"], "kind": kind, "name": name}
        ref |= {"uid": owner["metadata"]["uid"], "blockOwnerDeletion": True}
        refs = [*meta.get("ownerReferences", ()), ref]
        self.patch(*dependent, {"metadata": {"ownerReferences": refs}})

    def delete_namespace(self) -> None:
        self.side.delete({"kind": "Namespace", "metadata": {"name": self.scenario}})
        self._observe(NAMESPACE_S)

    def wait(self) -> None:
        deadline = self.side.now() + WAIT_S
        while not self._observe() and self.side.now() < deadline:
            pass

    def sleep(self, seconds: str) -> None:
        self._observe(float(seconds))

    def align(self) -> None:
        self._observe(-self.side.now() % 60)

    # --- what the kubelet does -------------------------------------------------------------

    def ready(self, label: str) -> None:
        self._report(self._pod(label, lambda pod: not _is_ready(pod)), ready=True)

    def unready(self, label: str) -> None:
        self._report(self._pod(label), ready=False)

    def exit(self, label: str, code: str) -> None:
        self._report(self._pod(label), code=int(code))

    def stop(self, label: str) -> None:
        self._stop(self._pod(label, _must_stop))

    def run(self) -> None:
        for _ in range(ROUNDS_MAX):
            bound = [pod for pod in self._active() if pod["spec"].get("nodeName")]
            waiting = [pod for pod in bound if _must_stop(pod) or _phase(pod) == "Pending"]
            if not waiting:
                return
            pod = min(waiting, key=lambda pod: (not _must_stop(pod), self._label(pod)))
            self.lines.append(f"  {'stop' if _must_stop(pod) else 'ready'} {self._label(pod)}")
            if _must_stop(pod):
                self._stop(pod)
            else:
                self._report(pod, ready=True)
            self._observe()
        raise AssertionError("the pods never came to rest:\n" + "\n".join(self.lines))

    def _stop(self, pod: dict) -> None:
        """A kubelet reports the end of the containers first. Jobs depend on that."""
        if any(ref["kind"] == "Job" for ref in pod["metadata"].get("ownerReferences", ())):
            self._report(pod, code=143)
        if _is_deleted(pod):
            self.side.delete(pod, grace_s=0)

    def _report(self, pod: dict, *, ready: bool = False, code: int | None = None) -> None:
        now = datetime.fromtimestamp(self.side.now(), UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
        status = pod.get("status", {})
        started = status.get("startTime", now)
        phase, state = "Running", {"running": {"startedAt": started}}
        if code is not None:
            phase = "Failed" if code else "Succeeded"
            state = {"terminated": {"exitCode": code, "startedAt": started, "finishedAt": now}}
        (container,) = pod["spec"]["containers"]
        conditions = [c for c in status.get("conditions", ()) if c["type"] != "Ready"]
        conditions.append({"type": "Ready", "status": str(ready), "lastTransitionTime": now})
        reported = {"name": container["name"], "image": container["image"], "imageID": ""}
        reported |= {"ready": ready, "restartCount": 0, "state": state}
        status = {**status, "phase": phase, "startTime": started, "conditions": conditions}
        self.side.put_status({**pod, "status": {**status, "containerStatuses": [reported]}})

    # --- the transcript --------------------------------------------------------------------

    def _observe(self, seconds: float = 0) -> bool:
        """Note the pods that come and go until the controllers are idle."""
        changes, lines = self.side.changes(seconds), []
        for type_, doc in changes:
            old = self.objects.get(doc["metadata"]["uid"])
            self.objects[doc["metadata"]["uid"]] = doc
            if type_ == "DELETED":
                del self.objects[doc["metadata"]["uid"]]
            if doc["kind"] == "ControllerRevision":
                self.revisions[doc["metadata"]["name"]] = self._name(doc)
            if doc["kind"] != "Pod":
                continue
            if old is None:
                lines.append(("created", doc))
            elif not _is_deleted(old) and (type_ == "DELETED" or _is_deleted(doc)):
                lines.append(("deleted", doc))
            elif _must_stop(doc) and not _must_stop(old):
                lines.append(("ended and kept", doc))
        self.lines += sorted(f"    {verb} pod {self._label(pod)}" for verb, pod in lines)
        return bool(changes)

    def _show_objects(self) -> None:
        others = (d for d in self.objects.values() if d["kind"] not in ("Pod", "Node"))
        now = {f"{doc['kind']} {self._name(doc)}": self._state(doc) for doc in others}
        for name in sorted({*now, *self.shown}):
            if now.get(name) != self.shown.get(name):
                self.lines.append(f"    {name}: {now.get(name, 'gone')}".rstrip())
        self.shown = now

    def _label(self, pod: dict) -> str:
        """Return the pod's identity, without the generated part of its name, and its image."""
        meta = pod["metadata"]
        labels, name = meta.get("labels", {}), meta["name"]
        if job := labels.get("batch.kubernetes.io/job-name"):
            index = meta.get("annotations", {}).get("batch.kubernetes.io/job-completion-index")
            name = self._alias(job) + (f"[{index}]" if index else "")
        elif labels.get("app") == "agent":
            name = "agent" if "any-node" in labels else f"agent@{_target_node(pod)}"
        elif labels.get("app") == "web":
            name = "web"
        return f"{name} {_image(pod)}"

    def _name(self, doc: dict) -> str:
        if doc["kind"] == "ControllerRevision":
            return _image(doc["data"]["spec"]["template"])
        return self._alias(doc["metadata"]["name"])

    def _alias(self, name: str) -> str:
        """A CronJob names a Job after the minute of its run. Count from the first run instead."""
        if found := re.fullmatch(r"(.*)-(\d{8})", name):
            first = self.first_runs.setdefault(found[1], found[2])
            return f"{found[1]}-{int(found[2]) - int(first) + 1}"
        return name

    def _state(self, doc: dict) -> str:
        meta, spec, state = doc["metadata"], doc.get("spec", {}), dict(doc.get("status", {}))
        for key, value in state.items():
            if key.endswith("Time"):
                state[key] = bool(value)
            elif key.endswith("Revision"):
                state[key] = self.revisions.get(value, value)
        conditions = state.get("conditions", ())
        state["conditions"] = sorted(
            f"{c['type']}={c['status']}/{c.get('reason')}" for c in conditions
        )
        if doc["kind"] == "CronJob":
            state["active"] = sorted(self._alias(ref["name"]) for ref in state.get("active", ()))
        if "observedGeneration" in state:
            state["observedGeneration"] = state["observedGeneration"] == meta["generation"]
        if doc["kind"] == "PersistentVolumeClaim":
            state["owners"] = sorted(ref["kind"] for ref in meta.get("ownerReferences", ()))
            state["volume"] = spec.get("volumeName")
        state["claim"] = spec.get("claimRef", {}).get("name")
        state["revision"] = doc.get("revision")
        state["deleting"] = _is_deleted(doc)
        return " ".join(
            k if v is True else f"{k}={_flow(v)}" for k, v in sorted(state.items()) if v
        )

    # --- look-ups --------------------------------------------------------------------------

    def _expand(self, value):
        text = json.dumps(value).replace("$", "SCENARIO-")
        return json.loads(text.replace("SCENARIO", self.scenario))

    def _all(self, kind: str) -> list[dict]:
        return [doc for doc in self.objects.values() if doc["kind"] == kind]

    def _get(self, kind: str, name: str) -> dict:
        return {self._name(doc): doc for doc in self._all(kind)}[name]

    def _active(self) -> list[dict]:
        return [pod for pod in self._all("Pod") if _phase(pod) in ("Pending", "Running")]

    def _pod(self, label: str, wanted=lambda pod: True) -> dict:
        for pod in self._active():
            if self._label(pod).startswith(label) and wanted(pod):
                return pod
        raise LookupError(f"no pod {label}")


def _merged(doc, patch):
    """Apply a JSON merge patch (RFC 7386)."""
    if not isinstance(patch, dict):
        return patch
    doc = doc if isinstance(doc, dict) else {}
    changed = {key: _merged(doc.get(key), value) for key, value in patch.items()}
    return {key: value for key, value in {**doc, **changed}.items() if value is not None}


def _flow(value: object) -> str:
    return json.dumps(value, sort_keys=True).replace('"', "")


def _image(pod: dict) -> str:
    return pod["spec"]["containers"][0]["image"]


def _phase(pod: dict) -> str:
    return pod.get("status", {}).get("phase", "Pending")


def _is_deleted(doc: dict) -> bool:
    return "deletionTimestamp" in doc["metadata"]


def _must_stop(pod: dict) -> bool:
    return _is_deleted(pod) or pod["spec"].get("activeDeadlineSeconds") == 1


def _is_ready(pod: dict) -> bool:
    conditions = pod.get("status", {}).get("conditions", ())
    return any(c["type"] == "Ready" and c["status"] == "True" for c in conditions)


def _target_node(pod: dict) -> str:
    """Return the node of a DaemonSet's pod. Until it is bound, only its affinity names it."""
    if name := pod["spec"].get("nodeName"):
        return name
    required = pod["spec"]["affinity"]["nodeAffinity"][
        "requiredDuringSchedulingIgnoredDuringExecution"
    ]
    return required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0]
