"""Network namespaces, and the proxy and firewalls that run in them."""
