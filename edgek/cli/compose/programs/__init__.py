"""`exec`, `run` and `cp`: run programs in the containers of services."""
