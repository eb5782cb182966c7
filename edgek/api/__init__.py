"""The API objects, and everything about them that needs no I/O.

`registry` lists the kinds, `codec` converts between documents and objects, and `manifest` reads a
file. These, the shared types and the modules that re-export an API group are public import paths.

It may import `util` and `errors`.
"""
