"""`edgek protect`: its command, and its report of what is protected."""
