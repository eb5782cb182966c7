"""The steps of each project: its planning, its take-over and its way back to Docker."""
