"""`edgek node failover`: runs a dead host's projects from their replicas, in new homes."""
