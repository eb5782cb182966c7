"""The recovery kit: its file, and the restore of a whole site from it on a bare host."""
