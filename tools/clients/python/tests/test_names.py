"""Checks that the package keeps the public names and parameters of each release.

As a program, this file prints those of the package on PYTHONPATH.
tests/releases/library/record stores the ones that a release has added.
"""

import ast
import dis
import inspect
import unittest
from pathlib import Path

import quoin

RELEASES = Path(__file__).resolve().parents[4] / "tests/releases/library/recorded"
PROTOCOLS = ("enter", "exit", "aenter", "aexit", "iter", "next", "aiter", "anext", "await", "bool")
# The members that operations inherit from a private class.
ENCODING = {"body", "bulky", "kind", "repeatable", "ticketed", "writes"}


def describe_call(name, function):
    parameters = inspect.signature(function).parameters.values()
    bare = [it.replace(annotation=it.empty) for it in parameters if it.name != "self"]
    kind = "async def" if inspect.iscoroutinefunction(function) else "def"
    return f"{kind} {name}{inspect.Signature(bare)}"


def describe_class(name, cls):
    yield f"class {name}"
    for base in cls.__mro__[1:]:
        if base.__name__ in [*quoin.__all__, "Exception"]:
            yield f"class {name} extends {base.__name__}"
    if issubclass(cls, tuple):
        # Programs unpack these, so they cannot get another field.
        yield f"tuple {name}: {', '.join(cls._fields)}"
    # Only the package calls the constructors of handles, such as `Lease`.
    if cls is not quoin.Operation and not {"core", "pool"} & {*inspect.signature(cls).parameters}:
        yield describe_call(name, cls)
    members = {f"__{it}__" for it in PROTOCOLS if hasattr(cls, f"__{it}__")}
    for base in cls.__mro__:
        if base.__module__.startswith("quoin"):
            init = vars(base).get("__init__")
            code = dis.get_instructions(init) if init else ()
            assigned = [it.argval for it in code if it.opname == "STORE_ATTR"]
            members |= {it for it in [*vars(base), *assigned] if not it.startswith("_")}
    if issubclass(cls, quoin.Operation):
        members -= ENCODING
    for member in sorted(members):
        value = getattr(cls, member, None)
        if inspect.isroutine(value) and not member.startswith("_"):
            yield describe_call(f"{name}.{member}", value)
        else:
            yield f"attribute {name}.{member}"


def describe_package():
    for name in quoin.__all__:
        value = getattr(quoin, name)
        if inspect.isclass(value):
            yield from describe_class(name, value)
        else:
            yield describe_call(name, value) if callable(value) else f"attribute {name}"


def parse(line):
    """Returns the line without its parameters, what a caller may rely on, and what it must pass."""
    name, parenthesis, rest = line.partition("(")
    found = ast.parse(f"def f({rest if parenthesis else ')'}: pass").body[0].args
    positional = [it.arg for it in found.posonlyargs + found.args]
    keywords = [it.arg for it in found.kwonlyargs]
    pairs = [*zip(positional[::-1], found.defaults[::-1]), *zip(keywords, found.kw_defaults)]
    defaults = {key: ast.unparse(value) for key, value in pairs if value}
    offered = {*enumerate(positional), *defaults.items()}
    offered |= {it.arg for it in found.args + found.kwonlyargs}
    offered |= {stars for stars, it in [("*", found.vararg), ("**", found.kwarg)] if it}
    return name, offered, {*positional, *keywords} - {*defaults}


class Names(unittest.TestCase):
    def test_programs_for_each_release_keep_working(self):
        today = {name: rest for name, *rest in map(parse, describe_package())}

        def is_kept(line):
            name, offered, required = parse(line)
            return name in today and offered <= today[name][0] and required >= today[name][1]

        lists = list(RELEASES.glob("*/python.txt"))
        self.assertTrue(lists)
        for path in lists:
            lost = [it for it in path.read_text(encoding="utf-8").splitlines() if not is_kept(it)]
            self.assertFalse(lost, f"these must keep working, because {path} has them")


if __name__ == "__main__":
    print(*describe_package(), sep="\n")
