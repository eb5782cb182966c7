"""What a host can find when it tries a repository. The commands import this, and little else."""

OPEN = "Open"
MISSING = "Missing"  # The place can be reached, and has no repository.
PASSWORD = "Password"  # It has a repository with another password.
UNUSABLE = "Unusable"
NO_PROGRAM = "NoProgram"  # The message is the command that installs it.
NO_DIRECTORY = "NoDirectory"
CLOSED = "Closed"  # The agent's user may not write to the directory.
BLOCKED = "Blocked"  # The agent's user may not enter a directory above it.
