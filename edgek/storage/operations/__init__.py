"""What `edgek volume` does. The caller chooses the node, and checks the client's permission."""
