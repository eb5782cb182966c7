"""`edgek project`: the commands for a whole project and its restore points."""
