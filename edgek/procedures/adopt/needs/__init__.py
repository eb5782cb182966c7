"""What a project needs of this host: grants, open ports, volumes, registries, and a trial."""
