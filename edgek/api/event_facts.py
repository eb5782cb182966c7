"""The reasons of the Events that tell what changed what runs, and their facts.

A fact is an annotation of the Event, and its value is text. Programs decide by the reason and the
facts, never by the message. A fact that is not known is absent. None of these Events quotes a
container's log, or the value of a Secret or a variable.

The Event's object is in the first column. Facts in brackets are optional.

    Pod       EXITED            CONTAINER, EXIT_CODE, RUN, [OOM, CAUSE]
    Pod       EVICTED           [FROM_HOST, CAUSE, USER], if it was asked for through the API
    Pod       PREEMPTED         none
    Pod       TAINT_EVICTED     none
    Pod       MOVED             FROM_HOST, TO_HOST, CAUSE, READY_AFTER_S, OLD_POD
    Job       JOB_COMPLETED     OUTCOME
    Job       (why it failed)   OUTCOME
    workload  ROLLED_BACK       none
    any       CHANGED           ACTION, VIA, [USER, SOURCE, IMAGE, REPLICAS, OLD_REPLICAS, FIELDS]
    Node      CORDONED          [USER]
    Node      UNCORDONED        [USER]
    Node      DRAINING          [USER]
    Node      DRAINED           none
    Node      HOST_GONE         CAUSE, [UNSEEN, CUT_OFF], BOOT_ID
    Node      HOST_BACK         AWAY_S, [CUT_OFF]
    Node      BOOTED            BOOT_ID, [CLEAN]
    Node      AGENT_STARTED     BOOT_ID, [CLEAN]
    Node      DISK_FULL         none
    Node      DISK_HAS_ROOM     none
    Node      MEMORY_SHORT      none
    Node      MEMORY_IS_LEFT    none
    Node      CLOCK_JUMPED      STEP_S

Other Events have the reason MOVED too, but not these facts.

Each host that sees another go or come reports it. The reports of one absence are the HOST_GONE
Events about one Node that have no HOST_BACK between them, and likewise for its end. A host that
sees less than half of the members marks its reports with CUT_OFF: it may be the one that is away.
"""

from __future__ import annotations

from collections.abc import Mapping

type Facts = Mapping[str, str]

# Reasons
EXITED = "Exited"  # A container ended, and edgek had not asked it to.
EVICTED = "Evicted"
PREEMPTED = "Preempted"
TAINT_EVICTED = "TaintManagerEviction"
MOVED = "Moved"  # The pod replaces one of another host, and has become ready.
VOLUME_SWITCH = "VolumeSwitch"  # The pod waits for a step of an update, a restore or a move.
JOB_COMPLETED = "Completed"
ROLLED_BACK = "RolledBack"
CHANGED = "Changed"  # by a person, a dropped file or git
CORDONED = "NodeNotSchedulable"
UNCORDONED = "NodeSchedulable"
DRAINING = "Draining"
DRAINED = "Drained"
HOST_GONE = "HostGone"
HOST_BACK = "HostBack"
BOOTED = "Booted"
AGENT_STARTED = "AgentStarted"  # without a boot
DISK_FULL = "NodeHasDiskPressure"
DISK_HAS_ROOM = "NodeHasNoDiskPressure"
MEMORY_SHORT = "NodeHasInsufficientMemory"
MEMORY_IS_LEFT = "NodeHasSufficientMemory"
CLOCK_JUMPED = "ClockJumped"

# Facts
PREFIX = "event.edgek.dev/"
CONTAINER = f"{PREFIX}container"
EXIT_CODE = f"{PREFIX}exit-code"
RUN = f"{PREFIX}run"  # the container's restart count during the run that ended
OOM = f"{PREFIX}oom"  # TRUE if the kernel killed it for lack of memory
FROM_HOST = f"{PREFIX}from-host"
TO_HOST = f"{PREFIX}to-host"
OLD_POD = f"{PREFIX}old-pod"
CAUSE = f"{PREFIX}cause"
READY_AFTER_S = f"{PREFIX}ready-after-seconds"  # since the new pod was created
OUTCOME = f"{PREFIX}outcome"
ACTION = f"{PREFIX}action"
VIA = f"{PREFIX}via"
USER = f"{PREFIX}user"
SOURCE = f"{PREFIX}source"  # the dropped file, or the GitSource
IMAGE = f"{PREFIX}image"  # the new images, separated by ", "
REPLICAS = f"{PREFIX}replicas"
OLD_REPLICAS = f"{PREFIX}old-replicas"
FIELDS = f"{PREFIX}fields"  # the names of other fields that changed, separated by ", "
UNSEEN = f"{PREFIX}unseen"  # TRUE if the host may have gone earlier: the reporter had just started
CUT_OFF = f"{PREFIX}cut-off"  # TRUE if the reporter saw less than half of the members
AWAY_S = f"{PREFIX}away-seconds"
BOOT_ID = f"{PREFIX}boot-id"
CLEAN = f"{PREFIX}clean"  # TRUE or FALSE: whether the agent's last run ended in order
STEP_S = f"{PREFIX}step-seconds"  # negative if the clock went back

TRUE, FALSE = "true", "false"

# Values of CAUSE: why a host is gone. They are also causes of a move.
SILENT = "silent"
SHUT_DOWN = "shut-down"
PART_TIME = "part-time"  # It went silent, as such a host often does.
# Further causes of a move or an eviction
DRAIN = "drain"
REBALANCE = "rebalance"
EVICTION = "eviction"
REPLACED = "replaced"  # The old pod was deleted or had failed.
# The cause of an exit
PROBE = "probe"  # A liveness or startup probe failed.

# Values of OUTCOME
SUCCEEDED, FAILED = "succeeded", "failed"

# Values of ACTION
CREATED, UPDATED, DELETED, RESTARTED = "created", "updated", "deleted", "restarted"
STOPPED, STARTED = "stopped", "started"  # a pod that keeps its containers

# Values of VIA
API, FILE, GIT = "api", "file", "git"

# Routine Events of the same object do not use up the rate limit of these.
STORY_REASONS = frozenset(
    {
        EXITED,
        EVICTED,
        PREEMPTED,
        TAINT_EVICTED,
        MOVED,
        JOB_COMPLETED,
        ROLLED_BACK,
        CHANGED,
        CORDONED,
        UNCORDONED,
        DRAINING,
        DRAINED,
        HOST_GONE,
        HOST_BACK,
        BOOTED,
        AGENT_STARTED,
        DISK_FULL,
        DISK_HAS_ROOM,
        MEMORY_SHORT,
        MEMORY_IS_LEFT,
        CLOCK_JUMPED,
    }
)


def tells_story(reason: str, facts: Facts) -> bool:
    """Return whether the Event tells of a change in what runs."""
    return reason in STORY_REASONS or OUTCOME in facts
