"""The steps of the admission chain. `chain.py` has their order."""
