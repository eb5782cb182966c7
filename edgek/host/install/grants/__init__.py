"""Root's side of grants. `ledger.py` gives and revokes them, and each type has a module."""
