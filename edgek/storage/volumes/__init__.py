"""This node's volumes as a whole: their monitor, their moves, and the room for restore points."""
