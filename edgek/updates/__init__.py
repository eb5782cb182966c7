"""Updates of workloads: new images, probation and rollback."""
