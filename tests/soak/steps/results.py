"""A step in which a sweep brings its results home, beside the project."""

import shlex

from tests.soak import waiting
from tests.soak.owner import Owner
from tests.soak.rules import Violation
from tests.soak.steps.catalog import step

COMPLETIONS, LINES = 3, 200_000
SCRIPT = (
    f"busybox seq {LINES} > /out/table; echo $JOB_COMPLETION_INDEX > /out/index; "
    "echo fitted $JOB_COMPLETION_INDEX"
)


@step(5, lambda owner: owner.is_well() and not (owner.on_release or owner.put_off), cut_share=0.25)
def sweep(owner: Owner) -> None:
    """Run a Job with results, read them, and remove the Job and its claim."""
    image = f"{owner.laptop.address}/ledger:{owner.tag}"
    options = f"--completions {COMPLETIONS} --requests cpu=10m --results /out=results"
    created = owner.edgek(
        f"create job fit --image {image} {options} -- sh -c {shlex.quote(SCRIPT)}"
    )
    _expect(owner, created.ok or "already exists" in created.err, "refused", created.err)
    owner.must("wait --for=condition=complete job/fit --timeout 4m")
    owner.wait_out_accident()

    def listed(path: str) -> dict[str, int]:
        found = waiting.until(lambda: owner.edgek(f"volume ls results:{path} -o json").items())
        return {entry["name"]: entry["sizeBytes"] for entry in found}

    # The hidden folder of a pod that has ended is removed within a minute.
    is_clean = waiting.until(lambda: len(listed("")) == 1)
    _expect(owner, is_clean, "results-left", f"the claim has {sorted(listed(''))}")
    (folder,) = listed("")
    indexes = sorted(name for name in listed(folder) if not name.startswith("failed-"))
    wanted = [str(index) for index in range(COMPLETIONS)]
    _expect(owner, indexes == wanted, "results-lack", f"{folder} has {indexes}")
    size = sum(len(f"{number}\n") for number in range(1, LINES + 1))
    for index in indexes:
        place = f"{folder}/{index}"
        texts = [owner.must(f"volume cat results:{place}/{n}").out for n in ("index", "fit.log")]
        is_whole = texts == [f"{index}\n", f"fitted {index}\n"] and listed(place)["table"] == size
        _expect(owner, is_whole, "results-torn", f"{place} has {texts} and {listed(place)}")
    owner.must("delete job/fit pvc/results --ignore-not-found")


def _expect(owner: Owner, holds: bool, kind: str, detail: str) -> None:
    if not holds:
        owner.judge([Violation(5, kind, detail)])
