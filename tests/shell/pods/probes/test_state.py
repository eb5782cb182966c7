"""What a probe that gives a container up costs the pod, over a fake runtime."""

from __future__ import annotations

from collections.abc import Callable

import trio

from edgek.api.container import Container
from edgek.api.pod import Pod
from edgek.host.runtime.exec.nsexec import Completed
from edgek.host.runtime.interface import Listed
from edgek.host.runtime.model import Phase, ProbeFacts
from edgek.pods.probes.runner import Prober
from edgek.util.gates import Gates
from tests.shell.pods.helpers import put
from tests.support.pods.podman_rig import pod_document, running_rig

PROBE = {"exec": {"command": ["false"]}}


class GivesUp:
    """Probing that fails its first container at once, and is content with the next."""

    def __init__(self) -> None:
        self.runs = 0

    def known(self, pod: Pod, container: Container, pid: int) -> ProbeFacts:
        return ProbeFacts()

    async def run(
        self, pod: Pod, container: Container, pid: int, address: Callable[[], str],
        report: Callable[[ProbeFacts], None], tell: Callable[[str, str, str], None],
        unhealthy_s: float, started_at: float, quote: Callable[[str], str],
    ) -> None:  # fmt: skip
        self.runs += 1
        if self.runs == 1:
            report(ProbeFacts(failed="its liveness probe failed: no", grace_s=5))
        await trio.sleep_forever()


def is_second_try(found: Listed) -> bool:
    return found.labels["io.edgek.attempt"] == "1" and found.phase is Phase.RUNNING


async def test_a_program_that_hung_and_left_politely_is_not_done(tmp_path, autojump_clock):
    async with running_rig(tmp_path, probing=GivesUp()) as rig:
        hangs = {"livenessProbe": PROBE, "command": ["/bin/ignore-term"]}
        rig.create(pod_document("task", restartPolicy="OnFailure", container=hangs))
        await rig.until(lambda: bool(rig.events("Killing")))
        assert rig.events("Killing") == ["Stopping container main: its liveness probe failed: no"]
        rig.runtime.finish(rig.runtime.find("main").id, 0)
        await rig.until(lambda: is_second_try(rig.runtime.find("main")))
        await rig.until(lambda: bool(rig.status("task").container_statuses[0].restart_count))
        last = rig.status("task").container_statuses[0].last_state.terminated
        assert (last.exit_code, last.message) == (0, "its liveness probe failed: no")
        rig.runtime.finish(rig.runtime.find("main").id, 0)
        await rig.until_phase("task", "Succeeded")


async def test_no_secret_that_a_probe_or_a_hook_prints_is_stored(tmp_path, autojump_clock):
    printed = f"port 5432 refuses -phunter2!; {'.' * 990}hunter2!"  # The second one is cut.

    class Zygote:
        gates = Gates()

        async def run(self, *_, **__):
            return Completed(1, printed.encode())

    prober = Prober(Zygote(), identify=lambda pid: "")
    async with running_rig(tmp_path, probing=prober) as rig:
        put(rig, "Secret", "env", data={"WORD": "hunter2!", "PORT": "5432"})
        rig.hooks.answers["false"] = printed
        container = {
            "envFrom": [{"secretRef": {"name": "env"}}],
            "livenessProbe": PROBE,
            "lifecycle": {"preStop": PROBE},
        }
        rig.create(pod_document("db", container=container))
        await rig.until(lambda: bool(rig.events("FailedPreStopHook")))
        for reason in ("Unhealthy", "Killing", "FailedPreStopHook"):
            message = rig.events(reason)[0]
            assert "port 5432 refuses -p${WORD};" in message
            assert "hun" not in message
