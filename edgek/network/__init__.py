"""How packets reach pods: addresses, links, routes, nftables, the name server and the proxy.

`task` watches objects and keeps the kernel up to date. `links/` manages devices and routes,
`nftables/` implements Services, and `policy/` implements NetworkPolicies. `dns/` is the name
server. `routes/` translates Ingresses and their like into one model, which `ingress/` gives to
HAProxy. pyroute2 is imported only in this package, and only when it is needed.

It may import `cluster` and the packages below that.
"""
