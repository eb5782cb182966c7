"""`up`, `create` and `wait`: apply services, and wait for them."""
