"""Finds hosts on the LAN that could be joined. The results are untrusted suggestions.

    wire.py   the format of queries and responses (pure)
    task.py   the agent's responder, enabled by `discovery = true`
    ask.py    the client for `edgek discover`, which needs no agent

Nothing else in edgek uses the results. Only tokens and keys determine membership.
"""
