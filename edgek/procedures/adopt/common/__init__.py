"""What every part of `edgek adopt` uses: its requests to the agent, and its messages."""
