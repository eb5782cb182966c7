"""The live page: its files in `static/`, its sessions, and its routes, which load on first use."""
