"""Commands that could take more than one copy, or a damaged one."""
