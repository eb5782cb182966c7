"""Decides which addresses pods, Services and LoadBalancers get. The modules are pure."""
