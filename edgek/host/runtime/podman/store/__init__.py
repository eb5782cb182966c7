"""Works on the files of Podman's store, where its API offers no way.

Source: containers/storage 1.43 (Podman 4.3) to 1.57 (Podman 5.4).
"""
