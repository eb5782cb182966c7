"""Where manifests come from: files, folders, kustomizations, Compose projects and git.

filedrop/      keeps the manifests folder applied
gitsource/     follows a git repository
applications/  runs an application in Python, which only a command may do, and never the agent

The loose modules read a source for all of them: `find` chooses a folder's files and projects,
`objects` reads one, and `process` does both for the agent, in a child process with limits.

It may import `pods` and the packages below that.
"""
