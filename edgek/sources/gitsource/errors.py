"""The two ways in which a repository fails."""

from edgek.errors import EdgekError, Unavailable


class Unreachable(Unavailable):
    """The server does not answer. That is no alarm, because a site may be offline for a while."""

    reason = "Unreachable"


class GitRefused(EdgekError):
    """The server refuses edgek, or edgek refuses the server or what it has sent."""

    reason = "Refused"
