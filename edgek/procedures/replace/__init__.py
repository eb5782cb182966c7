"""`edgek node add --replace`: a new host takes a dead one's place, and gets its projects."""
