"""Servers outside edgek that it talks to: CAs, git, sensors and webhooks."""
