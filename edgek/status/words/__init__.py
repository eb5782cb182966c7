"""Makes the message that a person reads about a cause. It is pure; see `translate.py`."""
