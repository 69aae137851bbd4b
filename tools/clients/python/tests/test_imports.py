"""The modules of the package form layers."""

import ast
import graphlib
import unittest
from pathlib import Path

import quoin


def imported_modules(path):
    """Yields the sibling modules that a file imports anywhere, even only for type checking."""
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.ImportFrom) and node.level:
            if node.module:
                yield node.module
            else:
                yield from (alias.name for alias in node.names)


class Imports(unittest.TestCase):
    def test_there_is_no_cycle(self):
        paths = Path(quoin.__file__).parent.glob("*.py")
        graph = {path.stem: set(imported_modules(path)) for path in paths}
        self.assertIn("_pool", graph["_client"])
        # This raises an error that names the modules of a cycle.
        graphlib.TopologicalSorter(graph).prepare()
