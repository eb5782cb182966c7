"""Checks whether a host can run edgek, and says how to fix what is wrong. Changes nothing.

`facts` and `programs` inspect the host, and `checks` turns the results into findings. Further
checks are in `edgek.agent.host_checks`, and that of the firewall in
`edgek.network.firewalls.firewall`.
"""
