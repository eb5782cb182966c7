"""What the owner records for the rules. All times are seconds since the epoch."""

from dataclasses import dataclass, field


@dataclass(frozen=True)
class Answer:
    """Who has acknowledged a write."""

    node: str
    version: int
    setting: int


@dataclass(frozen=True)
class Write:
    number: int
    sent: float
    acknowledged: float
    answer: Answer


@dataclass(frozen=True)
class Start:
    at: float
    version: int
    found: int  # the version that had stamped the data


@dataclass(frozen=True)
class Span:
    since: float
    until: float


@dataclass(frozen=True)
class Upload:
    """Where a row's upload belongs. It is a line with the row's number."""

    path: str
    owner: int
    link: str = ""  # a hard link to it


@dataclass
class File:
    owner: int
    inode: int
    lines: set[str] = field(default_factory=set)


@dataclass
class Data:
    """The live data, as the application reads it."""

    rows: set[int] = field(default_factory=set)
    damaged: set[int] = field(default_factory=set)
    files: dict[str, File] = field(default_factory=dict)


@dataclass
class Promise:
    """What may answer after the commands so far. A refused command leaves it as it was."""

    nodes: set[str]
    versions: set[int]
    settings: set[int]
    runs: bool = True
    rewound: set[int] = field(default_factory=set)  # rows that must be gone


@dataclass(frozen=True)
class Intent:
    """What the owner means to have after a restore. Nothing that edgek prints goes into it."""

    version: int
    kept: frozenset[int]  # rows that must be there
    gone: frozenset[int] = frozenset()


def upload_of(number: int) -> Upload:
    uploads = (
        Upload(f"files/{number}", 33, link=f"links/{number}"),
        Upload(f".git/objects/{number}", 1000),
        Upload(f"files/.{number}.env", 999),
        Upload(".env", 0),
    )
    return uploads[number % len(uploads)]
