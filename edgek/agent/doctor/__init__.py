"""Checks whether a host can run edgek, and says how to fix what is wrong. Changes nothing.

`facts` and `programs` inspect the host, and `checks` turns the results into findings. The agent
also uses `start` and `rootless`. The firewall check is in `edgek.network.firewall`.
"""
