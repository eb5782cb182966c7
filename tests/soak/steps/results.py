"""A step in which a sweep brings its results home, beside the project."""

import shlex
import shutil

from tests.soak import waiting
from tests.soak.owner import Owner
from tests.soak.rules import Violation
from tests.soak.steps.catalog import step

WORDS, LINES = ("one", "two words", "$(HOME)"), 200_000
BAD = 1  # the index that fails until the script is corrected
SCRIPT = f"""{{check}}
busybox seq {LINES} > /out/table
echo "$JOB_COMPLETION_INDEX $1" > /out/index
echo {{version}}
"""


@step(5, lambda owner: owner.is_well() and not (owner.on_release or owner.put_off), cut_share=0.25)
def sweep(owner: Owner) -> None:
    """Run a Job with results, retry its bad index, read them, and remove the Jobs and the claim."""
    image = f"{owner.laptop.address}/ledger:{owner.tag}"
    node = owner.terminal.node
    source = f"{owner.hosts.project_dir(node)}-inputs"
    check = f'[ "$JOB_COMPLETION_INDEX" != {BAD} ] || exit 3'
    # Both scripts are on the disk before the first command, from which on the power may be cut.
    for version, line in (("first", check), ("corrected", "")):
        script = owner.hosts.path(node, f"{source}/{version}/fit.sh")
        script.parent.mkdir(parents=True, exist_ok=True)
        script.write_text(SCRIPT.format(check=line, version=version))
    owner.hosts.sync(node)
    options = f"--inputs {source}/first=/in --each - --requests cpu=10m --results /out=results"
    lines = "".join(f"{shlex.quote(word)}\r\n" for word in WORDS)
    created = owner.edgek(f"create job fit --image {image} {options} -- sh /in/fit.sh", lines)
    _expect(owner, created.ok or "already exists" in created.err, "refused", created.err)
    owner.must("wait --for=condition=failed job/fit --timeout 4m")
    retried = owner.edgek(f"retry job/fit --inputs {source}/corrected=/in")
    _expect(owner, retried.ok or "still works" in retried.err, "refused", retried.err)
    owner.must("wait --for=condition=complete job/fit-retry-1 --timeout 4m")
    owner.wait_out_accident()

    def listed(path: str) -> dict[str, int]:
        found = waiting.until(lambda: owner.edgek(f"volume ls results:{path} -o json").items())
        return {entry["name"]: entry["sizeBytes"] for entry in found}

    # The hidden folder of a pod that has ended is removed within a minute.
    is_clean = waiting.until(lambda: len(listed("")) == 1)
    _expect(owner, is_clean, "results-left", f"the claim has {sorted(listed(''))}")
    (folder,) = listed("")
    indexes = sorted(name for name in listed(folder) if not name.startswith("failed-"))
    wanted = [str(index) for index in range(len(WORDS))]
    _expect(owner, indexes == wanted, "results-lack", f"{folder} has {indexes}")
    size = sum(len(f"{number}\n") for number in range(1, LINES + 1))
    for index in indexes:
        place = f"{folder}/{index}"
        texts = [owner.must(f"volume cat results:{place}/{n}").out for n in ("index", "fit.log")]
        version = "corrected" if int(index) == BAD else "first"
        written = [f"{index} {WORDS[int(index)]}\n", f"{version}\n"]
        is_whole = texts == written and listed(place)["table"] == size
        _expect(owner, is_whole, "results-torn", f"{place} has {texts} and {listed(place)}")
    owner.must("delete job/fit job/fit-retry-1 pvc/results --ignore-not-found")
    shutil.rmtree(owner.hosts.path(node, source))


def _expect(owner: Owner, holds: bool, kind: str, detail: str) -> None:
    if not holds:
        owner.judge([Violation(5, kind, detail)])
