"""The agent's API for Python: requests, typed answers, and one way each to wait and to ask.

It may import the packages below `agent`. It keeps to their light modules, so commands start fast.
"""
