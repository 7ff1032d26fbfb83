"""Writes the reference of the Python API from signatures and docstrings."""

import ast
import inspect
import re
import textwrap
from collections.abc import Iterator
from typing import Any

import srpnode
from srpnode import testing, transfer
from srpnode.peer.options import DEFAULTS, Options

INTRODUCTION = """# Python API

[Rooms and events](../guide/rooms.md) shows how the parts fit together.
`srpnode.sync` has `join`, `connect`, `Room` and `Client` with the same calls, but without `await`.
A duration is a number of seconds or a string such as `"30s"`.
The lower layer has the same [built-in events](javascript-api.md#built-in-events) as srpnode.js."""
FIRST_OF_JOIN = ("join", "connect", "ClientOptions", "create_secret", "Room", "Client", "Event")
FIRST = ("network", "Options", "Network", "Subcluster", "Peer", "Message")
SIGNATURE_COLUMNS = 60
FIELD = re.compile(r"^(\w+(?:, \w+)*)  +(.+)", re.M)


def describe() -> str:
    """The whole page."""
    names = dict.fromkeys([*FIRST_OF_JOIN, *FIRST, *srpnode._HOME])
    exports = [getattr(srpnode, name) for name in names]
    errors = [each for each in exports if inspect.isclass(each) and issubclass(each, Exception)]
    of_join = [each for each in exports if each.__module__.startswith("srpnode.rooms")]
    modules = {
        "Rooms": [each for each in of_join if each not in errors],
        "The lower layer": [each for each in exports if each not in errors + of_join],
        "srpnode.transfer": [getattr(transfer, name) for name in reversed(transfer.__all__)],
        "srpnode.testing": [
            testing.private_server,
            testing.PrivateServer,
            testing.private_node,
            testing.PrivateNode,
        ],
        "Errors of srpnode": errors,
    }
    parts = [INTRODUCTION]
    for title, members in modules.items():
        parts.append(f"## {title}")
        for member in members:
            parts += [f"### {member.__name__}", *describe_export(member)]
    return "\n\n".join(filter(None, parts)) + "\n"


def describe_export(export: Any) -> Iterator[str]:
    if not inspect.isclass(export):
        yield from (f"```python\n{format_signature(export)}\n```", format_docstring(export))
        return
    if issubclass(export, Exception):
        yield "Extends " + " and ".join(f"`{base.__name__}`" for base in export.__bases__) + "."
    yield from describe_fields(export)
    members = find_members(export)
    of_network = {} if export is srpnode.Network else find_members(srpnode.Network)
    shared = [name for name, member in members.items() if of_network.get(name) is member]
    if shared:
        links = ", ".join(f"[`{name}`](#network{name})" for name in shared)
        yield f"It also has these methods of Network: {links}."
    for name, member in members.items():
        if name not in shared:
            yield f"#### {export.__name__}.{name}"
            yield from describe_export(member)


def describe_fields(kind: type) -> Iterator[str]:
    """The docstring with the type of each field that it explains, and then the other fields."""
    fields = {field.partition(":")[0]: field for field in list_fields(kind)}

    def declare(names: re.Match[str]) -> str:
        return ", ".join(f"`{fields.pop(name, name)}`" for name in names[1].split(", "))

    yield re.sub(r"(?<=^\* )`([\w, ]+)`", declare, format_docstring(kind), flags=re.M)
    if fields:
        yield "\n".join(["```python", *fields.values(), "```"])


def find_members(kind: type) -> dict[str, Any]:
    """The documented methods and properties, including inherited ones."""
    members = {
        name: getattr(member, "fget", getattr(member, "__func__", member))
        for base in kind.__mro__
        if base.__module__.startswith("srpnode")
        for name, member in vars(base).items()
        if not name.startswith("_")
    }
    return {
        name: member
        for name, member in members.items()
        if inspect.isfunction(member) and member.__doc__ and ":meta private:" not in member.__doc__
    }


def parse(definition: Any) -> Any:
    return ast.parse(textwrap.dedent(inspect.getsource(definition))).body[0]


def list_fields(kind: type) -> Iterator[str]:
    for statement in parse(kind).body:
        if isinstance(statement, ast.AnnAssign):
            name = ast.unparse(statement.target)
            default = f" = {DEFAULTS[name]!r}" if kind is Options and name in DEFAULTS else ""
            yield f"{name}: {ast.unparse(statement.annotation)}{default}".replace("'", '"')


def format_signature(function: Any) -> str:
    """Types as the source spells them, because their repr differs between versions of Python."""
    tree = parse(function)
    result = ast.unparse(tree.returns)
    decorators = [ast.unparse(each).rpartition(".")[2] for each in tree.decorator_list]
    if "property" in decorators:
        return f"{tree.name}: {result}"
    types = {
        each.arg: ast.unparse(each.annotation)
        for each in ast.walk(tree.args)
        if isinstance(each, ast.arg) and each.annotation
    }
    parameters = [
        each.replace(annotation=Verbatim(types[name]))
        for name, each in inspect.signature(function).parameters.items()
        if name != "self"
    ]
    call = "await " if isinstance(tree, ast.AsyncFunctionDef) else ""
    if "asynccontextmanager" in decorators:
        call, result = "async with ", result.removeprefix("AsyncIterator[").removesuffix("]")
    if "contextmanager" in decorators:
        call, result = "with ", result.removeprefix("Iterator[").removesuffix("]")
    signature = str(inspect.Signature(parameters))
    if len(signature) > SIGNATURE_COLUMNS:
        signature = "(\n    " + re.sub(r", (?=\*|\w+:)", ",\n    ", signature[1:-1]) + ",\n)"
    return f"{call}{tree.name}{signature} -> {result}"


class Verbatim(str):
    """An annotation that a signature prints without quotes."""

    def __repr__(self) -> str:
        return str(self)


def format_docstring(definition: Any) -> str:
    """Makes a list of the lines that name a field and explain it."""
    text = FIELD.sub(r"* `\1`: \2", ast.get_docstring(parse(definition)) or "")
    return re.sub(r"(?<![\w`])#\w+", r"`\g<0>`", re.sub(r"\n +", "\n  ", text))
