"""Who a client is, and what it may do: users, ServiceAccount tokens and roles."""
