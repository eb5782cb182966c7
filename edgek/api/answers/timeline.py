"""What happened to an object, a project or the site.

`GET PATH/KIND/NAMESPACE/NAME` tells of one object, with "-" for no namespace, and so
`PATH/namespaces/-/NAME` of a project. `GET PATH` tells of the site. The query has `sinceSeconds` or
`sinceTime`. No text holds a time of day, since only the reader knows the zone to show it in.
"""

from typing import TypedDict

PATH = "/apis/edgek.dev/v1/timeline"


class Subject(TypedDict):
    """A workload, a host, or a project as its Namespace. All three are "" for the site."""

    kind: str
    namespace: str
    name: str


class Entry(TypedDict):
    """It reads: TEXT, and again COUNT-1 times until END: "QUOTE". If COUNT is 1: TEXT until END."""

    time: str  # by the clock of its host, so it can lie before that of the entry above
    end: str  # of the last repeat, or ""
    count: int  # how often it happened
    host: str  # or "" if it happened on several
    subject: Subject
    reason: str  # of the Event
    warning: bool
    text: str  # a sentence without its full stop
    quote: str  # the last line of the log, or ""


class Missing(TypedDict):
    """A part of the story that is not told. It reads: TEXT (from START until END)."""

    host: str  # or ""
    start: str  # or "" if that is not known
    end: str
    text: str  # which part and why, as a sentence without its full stop


class NextStep(TypedDict):
    """It reads: COMMAND  # TEXT at TIME."""

    command: list[str]
    text: str
    time: str  # or ""


class Timeline(TypedDict):
    subject: Subject
    since: str
    now: str
    entries: list[Entry]  # in the order in which they happened
    leftOut: int  # the entries that did not fit, which are the least important
    missing: list[Missing]
    state: str  # Settled, Settling, Unsettled, or Deleted if the subject does not exist
    reason: str  # why it is not Settled, or ""
    next: NextStep | None
