"""What a message advises: steps, and the commands in them."""
