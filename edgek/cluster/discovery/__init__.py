"""Finds hosts on the LAN that could be joined. The results are untrusted suggestions.

Nothing else in edgek uses the results. Only tokens and keys determine membership.
"""
