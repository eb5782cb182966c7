"""What the tests on rigs share: the rig itself, its caches, and ways to type and to check."""
