"""Where a write to `status` differs from Kubernetes'. tests/reference/fields.py has the rest."""

from tests.support.server.rolekit import binding, cluster, doc, path, rule, workload

MERGE = {"content-type": "application/merge-patch+json"}
JOB = workload("Job") | {"metadata": {"name": "x", "namespace": "shop", "labels": {"a": "1"}}}
STATUS = f"{path(JOB)}/status"


async def test_the_right_to_the_status_alone_changes_no_annotation():
    async with cluster() as it:
        await it.put(JOB, doc("Role", "r", rules=[rule("patch", "jobs/status", "batch")]))
        await it.put(binding("sam", "r", of="Role"))
        patch = {"metadata": {"annotations": {"note": "b"}}, "status": {"active": 1}}
        answer = await it.ask("sam", "PATCH", STATUS, patch, **MERGE)
        assert "only the status" in answer.headers["warning"]
        assert answer.json()["status"]["active"] == 1
        assert "note" not in answer.json()["metadata"].get("annotations", ())
        await it.put(binding("sam", "edit"))
        answer = await it.ask("sam", "PATCH", STATUS, patch, **MERGE)
        assert answer.json()["metadata"]["annotations"]["note"] == "b"


async def test_replacing_the_status_removes_no_label():
    async with cluster() as it:
        await it.put(JOB)
        answer = await it.ask("", "PUT", STATUS, doc("Job", status={"active": 1}))
        assert answer.json()["metadata"]["labels"]["a"] == "1"
