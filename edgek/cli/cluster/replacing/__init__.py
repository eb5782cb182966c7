"""`edgek node add --replace`: puts a new host in the place of a dead one."""
