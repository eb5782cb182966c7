"""The program that copies and restores files, as root in Podman's user namespace."""
