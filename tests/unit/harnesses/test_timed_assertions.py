"""No test that computes depends on the machine's speed.

Count the work instead, ask for `autojump_clock`, or write a benchmark in scripts/bench. A test may
assert that something took at least so long, and may have a generous limit that ends a hang."""

import ast
import re

import pytest

from tests.support.paths import ROOT

FOLDERS = ("unit", "shell", "reference", "simulation")
HANG_S = 10  # A shorter limit measures the machine.
STOPWATCH = re.compile(r"(^|\.)((perf_counter|process_time|thread_time)(_ns)?|timeit|getrusage)$")
SYSTEM_CLOCK = re.compile(r"^(time\.time|(time\.)?monotonic)(_ns)?$|datetime\.now$")
TRIO_CLOCK = re.compile(r"^(trio\.)?current_time$")
LIMIT = re.compile(r"(^|\.)fail_after$")
VIRTUAL_CLOCK = re.compile("autojump_clock|mock_clock")
OUTSIDE_TRIO = re.compile(r"real_clock|clock\.rate|open_tcp_|subprocess|_process\(")
SUSPECT = re.compile(r"(time|monotonic|counter|_ns|now|timeit|getrusage|fail_after)\(")


def calls(node, name):
    return isinstance(node, ast.Call) and bool(name.search(ast.unparse(node.func)))


def is_short(node):
    return isinstance(node, ast.Constant) and node.value < HANG_S


def readings(function, clock):
    """Yield the names to which the function assigns a reading of the clock."""
    for node in ast.walk(function):
        if isinstance(node, ast.Assign):
            sides = (node.targets[0], node.value)
            pairs = zip(*(getattr(side, "elts", [side]) for side in sides), strict=False)
            yield from (ast.unparse(name) for name, value in pairs if calls(value, clock))


def measurements(function, clock):
    """Yield the durations that the function takes, except those that must only be long enough."""
    starts = set(readings(function, clock))
    allowed = set()
    for node in ast.walk(function):
        match node:
            case ast.Compare(left, [ast.Gt() | ast.GtE()], [ast.Constant()]):
                allowed.update(ast.walk(left))
            case ast.Compare(now, _, [ast.BinOp(_, ast.Add(), limit)]) if calls(now, clock):
                yield from [node] * is_short(limit)
            case ast.BinOp(_, ast.Sub(), start) if node not in allowed:
                yield from [node] * (ast.unparse(start) in starts)


def timed_lines(text, starts_virtual=False):
    """`starts_virtual`: its tests have a virtual clock until they use something outside trio."""
    tree = ast.parse(text)
    found = [node for node in ast.walk(tree) if calls(node, STOPWATCH)]
    for function in ast.walk(tree):
        if not isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        found += measurements(function, SYSTEM_CLOCK)
        is_test = function.name.startswith("test_")
        if is_test and not VIRTUAL_CLOCK.search(ast.unparse(function.args)):
            found += measurements(function, TRIO_CLOCK)
            limits = (node for node in ast.walk(function) if calls(node, LIMIT))
            found += (node for node in limits if not starts_virtual and is_short(node.args[0]))
        elif not VIRTUAL_CLOCK.search(text):
            found += measurements(function, TRIO_CLOCK)
    return sorted({node.lineno for node in found})


@pytest.mark.parametrize("folder", FOLDERS)
def test_no_test_asserts_a_real_time(folder):
    texts = {path: path.read_text() for path in (ROOT / "tests" / folder).rglob("*.py")}
    assert texts
    assert [
        f"{path.relative_to(ROOT)}:{line}"
        for path, text in texts.items()
        if SUSPECT.search(text)
        for line in timed_lines(text, folder == "shell" and not OUTSIDE_TRIO.search(text))
    ] == []


@pytest.mark.parametrize(
    ("fixture", "body", "is_timed"),
    [
        ("", "spent = time.process_time()", True),
        ("autojump_clock", "t = time.monotonic(); assert time.monotonic() - t < 60", True),
        ("", "n, t = 0, trio.current_time(); slow.append(trio.current_time() - t)", True),
        ("", "t = time.time(); assert time.time() < t + 2", True),
        ("", "with trio.fail_after(2): pass", True),
        ("", "with trio.fail_after(30): pass", False),
        ("", "t = trio.current_time(); assert trio.current_time() - t >= 2", False),
        ("", "end = time.monotonic() + 60; assert time.monotonic() < end", False),
        ("autojump_clock", "t = trio.current_time(); assert trio.current_time() - t < 1", False),
    ],
)
def test_what_counts_as_timed(fixture, body, is_timed):
    assert SUSPECT.search(body)
    assert timed_lines(f"async def test_it({fixture}):\n    {body}") == [2] * is_timed
