"""Verdicts, notifications and the dashboard on real hosts."""
