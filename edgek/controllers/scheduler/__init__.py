"""The controller that binds pods to nodes, using the rules in `edgek.controllers.scheduling`."""
