"""Plays an owner of a Compose project on two real hosts, and checks eight rules after each step.

Run it as root. The exit code is 1 if a seed fails. See edgek/docs/dev/soak.md.
"""

import argparse
import itertools
import multiprocessing
import signal
import sys
import tempfile
from concurrent.futures import FIRST_COMPLETED, ProcessPoolExecutor, wait
from dataclasses import replace
from pathlib import Path

from tests.soak import actions
from tests.soak.actions import Action
from tests.soak.ledger.project import FEATURES, Shape
from tests.soak.runner import Plan, Result, lacking, play
from tests.soak.shortening import shorten


def main() -> int:
    args = _arguments()
    # A shell starts a background job with SIGINT ignored, which the owner's commands would inherit.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # The hosts are removed then too.
    logs = args.logs or Path(tempfile.mkdtemp(prefix="edgek-soak-"))
    print(f"logs: {logs}", flush=True)
    plan = Plan(0, args.steps, args.replay, args.shape, args.release, args.installed, args.strict)
    plans = (replace(plan, seed=seed) for seed in args.seeds)
    running, passed = set(), []
    with ProcessPoolExecutor(args.jobs, multiprocessing.get_context("fork")) as pool:
        while len(passed) < len(args.seeds):
            # No seed waits in the pool's queue, where it would still start after Ctrl-C.
            for each in itertools.islice(plans, args.jobs - len(running)):
                running.add(pool.submit(_run, each, logs / f"seed-{each.seed}.log", args.shorten))
            done, running = wait(running, return_when=FIRST_COMPLETED)
            passed += [future.result() for future in done]
    print(f"{passed.count(True)} of {len(passed)} passed")
    return 0 if all(passed) else 1


def _run(plan: Plan, log: Path, shortens: bool) -> bool:
    result = play(plan, log)
    print(result, flush=True)
    if shortens and result.violation and result.taken:
        print(f"seed {plan.seed}, shortened: {_shortened(result).command()}", flush=True)
    return not result.failure


def _shortened(failed: Result) -> Result:
    tries = itertools.count(1)

    def still_fails(fewer: list[Action]) -> bool:
        plan = replace(failed.plan, replay=fewer, shape=failed.shape)
        found = play(plan, failed.log.with_suffix(f".try-{next(tries)}.log")).violation
        return found is not None and found.kind == failed.violation.kind

    return replace(failed, taken=shorten(failed.taken, still_fails))


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/soak", description=__doc__)
    add = parser.add_argument
    add("--seeds", type=seeds, default="0", metavar="A[..B]", help="both ends are included")
    add("--steps", type=count, default=Plan.steps, metavar="N", help="default: %(default)s")
    add("--jobs", type=count, default=1, metavar="N", help="how many seeds run at once")
    add("--release", action="store_true", help="test the last release, and not this checkout")
    add("--installed", action="store_true", help="use installed hosts with real grants")
    add("--strict", action="store_true", help="fail at a known fault too")
    add("--shorten", action="store_true", help="reduce a failure to the steps that it needs")
    add("--logs", type=Path, metavar="FOLDER", help="default: a new temporary folder")
    add("--shape", type=shape, metavar="A,B", help=f"any of {', '.join(FEATURES)}")
    add("--replay", nargs="*", metavar="STEP", help=f"take these steps, each as {actions.FORM}")
    args = parser.parse_args()
    if args.replay is not None:
        args.shape = args.shape or frozenset()
        try:
            args.replay = [actions.parse(text) for text in args.replay]
        except ValueError as error:
            parser.error(str(error))
    if reason := lacking():
        parser.error(reason)
    if args.logs:
        try:
            args.logs.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            parser.error(f"cannot make the folder {args.logs}: {error.strerror}")
    return args


def seeds(text: str) -> range:
    first, _, last = text.partition("..")
    chosen = range(int(first), int(last or first) + 1)
    if not chosen:
        raise ValueError(text)
    return chosen


def count(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def shape(text: str) -> Shape:
    chosen = frozenset(text.split(",")) - {""}
    if not chosen <= FEATURES.keys():
        raise argparse.ArgumentTypeError(f"expected any of {', '.join(FEATURES)}")
    return chosen


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
