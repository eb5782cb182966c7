"""Sets up backups and replicas for a whole site, and writes and proves its recovery kit."""
