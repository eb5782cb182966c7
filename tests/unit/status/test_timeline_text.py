"""How a story words long errors, how it ends, and how it is laid out."""

from datetime import UTC, datetime

from edgek.api.meta import ObjectKey
from edgek.cli.output import timeline
from edgek.controllers.settled import SETTLING, UNSETTLED, WARNING, Cause
from edgek.host.runtime import pull_advice
from edgek.status.timeline import closing, sentences
from tests.support.occurrences import Night


def test_a_failed_pull_is_told_by_its_cause_and_without_advice():
    image = "localhost/edgek-helo:1"
    error = (
        f"initializing source docker://{image}: pinging container registry localhost: "
        'Get "https://localhost/v2/": dial tcp [::1]:443: connect: connection refused'
    )
    hint = pull_advice.hint(image, pull_advice.diagnosis(image, error))
    night = Night()
    message = f'Failed to pull image "{image}": {error} (hint: {hint})'
    night.of_pod("01:00", "attic", "Failed", message=message, warning=True)
    assert sentences.of(night.occurrences[0], with_namespace=False) == (
        f'collector: Failed to pull image "{image}": connect: connection refused'
    )


def test_the_closing_line_counts_the_causes_of_its_state():
    key = ObjectKey("Node", "", "attic")
    affects = tuple(ObjectKey("Deployment", "shop", name) for name in "abcde")
    states = (UNSETTLED, UNSETTLED, UNSETTLED, WARNING, SETTLING)
    causes = [Cause(key, key, state, "away", affects=affects) for state in states]
    assert closing.reason_of(UNSETTLED, causes) == f"{key}: away, and 2 more problems"
    assert closing.reason_of(SETTLING, causes) == f"{key}: away"


def wire(day, hour):
    """Return a time of the local zone as the agent sends it."""
    return f"{datetime(2027, 1, day, hour).astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"


def answer(text="It began", **more):
    entry = {"time": wire(8, 3), "end": "", "count": 1, "host": "attic", "text": text, "quote": ""}
    whole = {"subject": {"kind": ""}, "since": wire(7, 15), "now": wire(8, 9), "entries": [entry]}
    rest = {"leftOut": 0, "missing": [], "state": "Settled", "reason": "", "next": None}
    return whole | rest | more


def test_lines_are_wrapped_between_words_and_a_command_stays_whole():
    step = {"command": ["edgek", "logs", "a-pod-with-a-very-long-name"], "text": "why", "time": ""}
    story = answer("collector moved from attic to the-other-cellar", next=step)
    assert timeline.lines(story, width=40) == [
        "03:00  attic  collector moved from attic",
        "              to the-other-cellar.",
        "The cluster is Settled now.",
        "Next: edgek logs a-pod-with-a-very-long-name",
        "  # why",
    ]


def test_a_time_of_day_that_means_yesterday_is_said():
    assert timeline.lines(answer(), names_start=True)[:3] == [
        "Since Thu 07 Jan 15:00:",
        "Fri 08 Jan 2027",
        "03:00  attic  It began.",
    ]
    assert timeline.lines(answer(since=wire(8, 1)), names_start=True)[0].startswith("03:00")


def test_times_in_the_reason_are_local():
    story = answer(state=UNSETTLED, reason=f"away since {wire(8, 4)}, 2027-99-99T00:00:00Z")
    assert timeline.lines(story)[-1].endswith("away since 04:00, 2027-99-99T00:00:00Z")
