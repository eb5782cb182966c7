"""The verbs that show a project and change nothing."""
