"""A project's home on a host: its folder, its recorded files and its grants."""
