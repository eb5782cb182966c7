"""`edgek protect`: sets up backups and replicas for a whole site."""
