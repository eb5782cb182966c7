"""The file drop keeps the manifests in a directory applied for as long as they are there.

An object is deleted only if a record shows that a file applied that very uid, and the file is
missing from a successful listing of the same directory.
"""
