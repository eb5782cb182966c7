"""Admission decides whether an object may be written. Every writer uses the steps in `chain.py`.

The controller runtime calls the chain directly with its snapshot. The API server, the file drop and
the join import use `batch.py`, which reads the store for them.
"""
