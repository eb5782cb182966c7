"""Records the transitions that the verdicts remember, and follows the cluster's verdict.

`recorder.py` turns changes into the history (`cache/history.py`), and `monitor.py` tells listeners
when the cluster becomes Unsettled. The verdicts are in `edgek.status.explain` and
`edgek.status.behaviours`.
"""
