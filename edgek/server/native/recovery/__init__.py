"""The routes of projects and their data: restore points, moves and failovers."""
