"""A script of requests with options and special cases, which one kind is enough to show."""

from __future__ import annotations

from tests.reference.exchanges import JSON, MERGE, Script, collection, sample

MAPS, PODS, SERVICES = map(collection, ("ConfigMap", "Pod", "Service"))
NAMESPACES = "/api/v1/namespaces"
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


class Options(Script):
    """The server also has `body` and `warnings`, of its last answer."""

    def __init__(self, server) -> None:
        super().__init__(server, "ConfigMap")

    async def play(self) -> dict[str, dict]:
        await self._variables()
        await self._field_validation()
        await self._discovery()
        await self._history()
        await self._external_name()
        await self._finalize()
        return self.answers

    async def brief(self, step, paths, *request, **options) -> dict:
        """Like `ask`, but notes only the paths that start with one of `paths`, and the warnings."""
        answer = await self.ask(step, *request, **options)
        kept = ("head", "reason", *paths.split())
        noted = {k: v for k, v in self.answers[step].items() if k.startswith(kept)}
        self.answers[step] = {**noted, "warnings": self.server.warnings}
        return answer

    async def _send(self, method, path, body=None, *, accept=JSON) -> dict:
        media = MERGE if method == "PATCH" else JSON
        headers = {"content-type": media, "accept": accept}
        code, _, answer = await self.server.ask(method, path, body, headers)
        assert code < 300, answer
        return answer

    async def _variables(self) -> None:
        for n, name in enumerate(("Logging:Level", "2FA", "a b*", "a=b", "é", "a\tb")):
            pod = sample("Pod")
            source = {"prefix": name, "configMapRef": {"name": "settings"}}
            pod["spec"]["containers"][0] |= {"env": [{"name": name}], "envFrom": [source]}
            paths = "spec.containers.0.env"
            await self.brief(f"variable {n}", paths, "POST", f"{PODS}?dryRun=All", pod)

    async def _field_validation(self) -> None:
        paths = "colour spec.colour spec.ports.0.colour status.kopf status.conditions.0.type"
        for mode in ("Warn", "Ignore"):
            doc, query = sample("Service", mode.lower()), f"?fieldValidation={mode}"
            doc["spec"]["ports"][0]["colour"] = "blue"
            one = f"{SERVICES}/{mode.lower()}"
            read = await self.brief(f"create, {mode}", paths, "POST", SERVICES + query, doc)
            read["colour"] = "blue"
            await self.brief(f"replace, {mode}", paths, "PUT", one + query, read)
            patch = {"spec": {"colour": "blue"}}
            await self.brief(f"patch, {mode}", paths, "PATCH", one + query, patch, media=MERGE)
        for mode in ("", "Warn", "Ignore"):
            condition = {"type": f"Is{mode}", "status": "True", "reason": "Set", "message": "set"}
            condition["lastTransitionTime"] = "2026-01-01T00:00:00Z"
            patch = {"status": {"kopf": {"progress": {}}, "conditions": [condition]}}
            path = f"{one}/status" + (mode and f"?fieldValidation={mode}")
            await self.brief(
                f"status, {mode or 'default'}", paths, "PATCH", path, patch, media=MERGE
            )
        path = f"{one}/status?fieldValidation=Strict"
        await self.brief("status, Strict", "", "PATCH", path, patch, media=MERGE)

    async def _discovery(self) -> None:
        groups = (await self._send("GET", "/apis", accept=AGGREGATED))["items"]
        for name in ("authentication.k8s.io", "authorization.k8s.io"):
            await self.ask(f"group {name}", "GET", f"/apis/{name}")
            await self.ask(f"resources of {name}", "GET", f"/apis/{name}/v1")
            (group,) = (group for group in groups if group["metadata"]["name"] == name)
            for row in group["versions"][0]["resources"]:  # Kubernetes leaves its group empty.
                row["responseKind"] = row["responseKind"]["kind"]
            self._note(f"aggregated {name}", group["versions"][0], "")
        await self.brief("error", "", "GET", f"{MAPS}/missing")
        self.answers["error"]["end"] = self.server.body[-2:].decode()

    async def _listed(self, step: str, query: str) -> dict:
        page = await self._send("GET", f"{MAPS}?labelSelector=set&{query}")
        found = {doc["metadata"]["name"]: doc["data"]["colour"] for doc in page["items"]}
        self.answers[step] = {"found": str(found), "more": bool(page["metadata"].get("continue"))}
        return page["metadata"]

    async def _history(self) -> None:
        for name in "abdf":
            await self._send("POST", MAPS, sample("ConfigMap", name))
        first = await self._listed("first page", "limit=1")
        await self._send("POST", MAPS, sample("ConfigMap", "c"))
        await self._send("DELETE", f"{MAPS}/d")
        await self._send("DELETE", f"{MAPS}/f")
        await self._send("POST", MAPS, sample("ConfigMap", "f") | {"data": {"colour": "new"}})
        for colour in ("red", "green"):
            await self._send("PATCH", f"{MAPS}/b", {"data": {"colour": colour}})
        second = await self._listed("second page", f"limit=2&continue={first['continue']}")
        await self._listed("last page", f"limit=2&continue={second['continue']}")
        at = f"resourceVersion={first['resourceVersion']}&resourceVersionMatch="
        exact = await self._listed("exact", f"{at}Exact")
        self.answers["exact"]["same"] = exact["resourceVersion"] == first["resourceVersion"]
        await self._listed("exact page", f"{at}Exact&limit=3")
        await self._listed("exact by name", f"{at}Exact&fieldSelector=metadata.name=d")
        await self._listed("not older", f"{at}NotOlderThan")
        await self.brief("exact without a version", "", "GET", f"{MAPS}?resourceVersionMatch=Exact")
        await self.brief("unknown match", "", "GET", f"{MAPS}?{at}Newest")
        query = "watch=1&labelSelector=set&resourceVersionMatch=NotOlderThan&timeoutSeconds=60"
        receive = await self.server.watch(f"{MAPS}?{query}&sendInitialEvents=false")
        await self._send("PATCH", f"{MAPS}/c", {"data": {"colour": "red"}})
        event = await receive()
        self._note("no initial events", event["object"]["data"], event["type"])

    async def _external_name(self) -> None:
        read = await self._send("POST", SERVICES, sample("Service-NodePort", "alias"))
        read["spec"] |= {"type": "ExternalName", "externalName": "example.org"}
        paths = "spec.clusterIP spec.ipFamil spec.ports.0.nodePort spec.type"
        read = await self.brief("to ExternalName", paths, "PUT", f"{SERVICES}/alias", read)
        read["spec"] |= {"type": "ClusterIP", "externalName": None}
        await self.brief("from ExternalName", paths, "PUT", f"{SERVICES}/alias", read)

    async def _finalize(self) -> None:
        one = f"{NAMESPACES}/held"

        async def finalize(step: str, *names: str) -> None:
            doc = {"metadata": {"name": "held"}, "spec": {"finalizers": names}}
            paths = "spec" if names else ""
            await self.brief(f"finalize, {step}", paths, "PUT", f"{one}/finalize", doc)

        await self._send("POST", NAMESPACES, sample("Namespace", "held"))
        await finalize("add", "kubernetes", "example.org/hold")
        await finalize("invalid", "kubernetes", "not valid")
        await self.brief("get finalize", "", "GET", f"{one}/finalize")
        await self._send("DELETE", one)
        await finalize("remove one", "example.org/hold")
        await self.brief("still held", "spec status.phase", "GET", one)
        await finalize("remove the last")
        await self.brief("finalized", "", "GET", one)
