"""The API objects, and everything about them that needs no I/O.

kinds/      one module for each kind, with its classes, its rules and its `KIND`
podspec/    the pod spec and its rules, shared by Pod and every kind with a pod template
stored/     the formats of the records that edgek keeps in annotations and Secrets
answers/    the types of the answers of edgek's own routes, for the server and the client
machinery/  what the kinds are built with: fields, rules, times and places in a file
decoding/   turns a document of any kind into a defaulted, valid object
files/      reads YAML and JSON text, keeping the line and column of each value
patch/      merge patch, strategic merge patch and JSON patch
schema/     OpenAPI, JSON Schema and `edgek explain`

`registry` lists the kinds, `codec` converts between documents and objects, and `manifest` reads a
file. These, the shared types and the modules that re-export an API group are public import paths.

It may import `util` and `errors`.
"""
