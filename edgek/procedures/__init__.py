"""What takes several steps, SSH or root."""
