"""`edgek adopt`: takes Compose projects over from Docker, and gives them back."""
