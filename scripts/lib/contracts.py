"""Contracts for import-linter, which pyproject.toml configures."""

from collections import defaultdict
from graphlib import CycleError, TopologicalSorter
from itertools import accumulate

from importlinter import Contract, ContractCheck, fields, output


class PureCores(Contract):
    """Every module that is not listed as a shell is a pure core."""

    libraries = fields.ListField(subfield=fields.StringField())
    shells = fields.ListField(subfield=fields.StringField())  # Modules or packages below edgek.

    def check(self, graph, verbose):
        used = graph.modules & set(self.libraries)
        impure = {module for name in used for module in graph.find_downstream_modules(name)}
        shells = tuple(f"edgek.{name}." for name in self.shells)
        broken = sorted(module for module in impure if not f"{module}.".startswith(shells))
        return ContractCheck(kept=not broken, metadata={"broken": broken})

    def render_broken_contract(self, check):
        for module in check.metadata["broken"]:
            output.print_error(f"{module} imports an I/O library or a shell, but is not a shell.")


def between_folders(imports):
    """Return which folders import which, among those that have the same parent."""
    folders = {module.rpartition(".")[0] for module in imports}
    found = defaultdict(set)
    for importer, modules in imports.items():
        for module in modules:
            for ours, theirs in zip(lineage(importer), lineage(module), strict=False):
                if ours != theirs:
                    if {ours, theirs} <= folders:
                        found[ours].add(theirs)
                    break
    return found


def lineage(module):
    """For a.b.c, yield a, a.b and a.b.c."""
    return accumulate(module.split("."), "{}.{}".format)


class NoCircles(Contract):
    """No module or folder imports itself through others. Imports in functions and for types count
    too."""

    def check(self, graph, verbose):
        imports = {name: graph.find_modules_directly_imported_by(name) for name in graph.modules}
        try:
            TopologicalSorter(imports).prepare()
            TopologicalSorter(between_folders(imports)).prepare()
        except CycleError as error:
            return ContractCheck(kept=False, metadata={"circle": error.args[1][::-1]})
        return ContractCheck(kept=True)

    def render_broken_contract(self, check):
        output.print_error(" -> ".join(check.metadata["circle"]))
