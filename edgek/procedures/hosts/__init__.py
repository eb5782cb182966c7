"""Works on hosts: SSH and sudo, root's local files, and adding and upgrading members."""
