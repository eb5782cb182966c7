"""Turns what git prints into an error, which has the same words each time that a fault occurs."""

from __future__ import annotations

import re

from edgek.errors import EdgekError, Unavailable
from edgek.sources.gitsource.errors import GitRefused, Unreachable

SMALLER = "keep large files in another repository"
# The first row that matches decides. Without a message of its own, it reports the matched words.
_CAUSES: tuple[tuple[str, type[EdgekError], str, str], ...] = (
    (
        "No space left on device|Disk quota exceeded|Read-only file system|Input/output error"
        "|cannot fork|Resource temporarily unavailable|Too many open files|died of signal 9",
        Unavailable,
        "",
        "",
    ),
    (
        "File too large|out of memory|Cannot allocate memory",
        GitRefused,
        "the repository is too large",
        SMALLER,
    ),
    (
        "(tunnel failed, response|Received HTTP code) 40[17]|returned error: 407",
        GitRefused,
        "the proxy refuses the login",
        "check the user and password in http_proxy",
    ),
    (
        "Host key verification failed",
        GitRefused,
        "the server's host key is unknown or has changed",
        "check it, and put the output of ssh-keyscan into the Secret's key known_hosts",
    ),
    (
        r"Permission denied \(|Too many authentication failures",
        GitRefused,
        "the server refuses the login",
        "the Secret's key identity needs a private key, without a passphrase, "
        "that the server knows",
    ),
    (
        "Authentication failed|could not read (Username|Password)|(returned error:|HTTP) 40[13]",
        GitRefused,
        "the server refuses the login",
        "check the Secret's keys username and password",
    ),
    (
        "certificate|CA cert",
        GitRefused,
        "the server's certificate is not trusted",
        "check its name and the clock, or put its authority into the Secret's key ca.crt",
    ),
    (
        "repository.* not found|does not appear to be a git repo|is this a git repo"
        "|could not be found|Cannot find repository|(returned error:|HTTP) 4(?!08|29)",
        GitRefused,
        "the server has no such repository",
        "check spec.url, and who may read it",
    ),
    (
        r"Protocol \S+ (not supported|(is )?disabled)|unable to update url base",
        GitRefused,
        "the server redirects to an address that is not allowed",
        "check spec.url",
    ),
    (
        "dumb http|does not support shallow|mismatched algorithms",
        GitRefused,
        "the repository cannot be fetched",
        "it needs SHA-1 ids, and git's smart protocol",
    ),
    (
        "fsck error|invalid path|File name too long",
        GitRefused,
        "the commit has a malformed object or a forbidden file name",
        "run git fsck",
    ),
    # The branch has gone since the last look. The next look says so.
    ("couldn't find remote ref", Unavailable, "the branch or tag has just changed", ""),
    (
        "Could not resolve.*|(Couldn't|Failed to) connect|connect to host.*|returned error: .*"
        "|Connection (closed|reset|refused|timed out)|Timeout, server|Broken pipe|early EOF"
        "|unable to access.*|RPC failed.*|hung up|unexpected disconnect|bad pack header",
        Unreachable,
        "",
        "",
    ),
)


def failure(what: str, printed: str) -> EdgekError:
    # Quoted text is a URL or a temporary path. "remote:" is the server's, which may quote a login.
    text = re.sub(r"(?m)^remote:.*| '[^'\n]*'", "", printed)
    for pattern, kind, message, hint in _CAUSES:
        if match := re.search(pattern, text, re.IGNORECASE):
            return kind(f"{what}: {message or match[0].strip()[:200]}", hint=hint)
    first = text.strip().partition("\n")[0].strip()[:200]
    return GitRefused(f"{what}: {first}") if first else Unavailable(f"{what}: git was killed")
