"""Autoscaling: sensors give readings, a pure function decides, and the `scale` register acts.

The agent imports this package only when an Autoscaler or a HorizontalPodAutoscaler exists.
"""
