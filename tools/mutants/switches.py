"""Wraps each condition of the guards in a switch, so that one build serves all mutants.

A condition is the test of an `if`, or one operand of `and` or `or` in such a test or in the result
of a `bint` function. Removing an operand of `and` makes it true, and any other condition false.
A removed condition is still evaluated, so its side effects remain.
"""

import io
import tokenize
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import accumulate
from tokenize import TokenInfo

CONDITIONS_MAX = 4096
SWITCHES_VARIABLE = "SRPNODE_SWITCHES"
IMPORT = "from srpnode.core.mutation cimport mutant\n"
DECLARATION = """cdef extern from "mutation.inc" nogil:
    bint mutant(int number, bint forced, bint value) noexcept
"""
# The switches are in a file, so that they also reach the processes that a test starts.
HEADER = f"""#pragma once
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static struct {{
    unsigned char is_removed[{CONDITIONS_MAX}], has_decided[{CONDITIONS_MAX}];
}} *switches, unused_switches;

static __attribute__((noinline)) void open_switches(void) {{
    const char *path = getenv("{SWITCHES_VARIABLE}");
    int fd = path ? open(path, O_RDWR) : -1;
    switches = &unused_switches;
    if (fd < 0) return;
    switches = mmap(0, sizeof *switches, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
}}

static __attribute__((noinline)) int mutant(int number, int forced, int value) {{
    if (!value == !forced) return value;
    if (!switches) open_switches();
    switches->has_decided[number] = 1;
    return switches->is_removed[number] ? forced : value;
}}
"""
LAYOUT = (tokenize.COMMENT, tokenize.NL, tokenize.INDENT, tokenize.DEDENT)

Tokens = list[TokenInfo]


@dataclass(frozen=True)
class Condition:
    file: str
    line: int
    function: str
    text: str

    def __str__(self) -> str:
        return f"{self.file}:{self.line} {self.function}: {self.text}"


def read_statements(source: str) -> Iterator[Tokens]:
    statement: Tokens = []
    for token in tokenize.generate_tokens(io.StringIO(source).readline):
        if token.type == tokenize.NEWLINE:
            yield statement
            statement = []
        elif token.type not in LAYOUT and token.string.strip():
            statement.append(token)


def split_operands(expression: Tokens) -> list[tuple[Tokens, bool]]:
    """Returns the operands outside of brackets, each with the value that removes it."""
    operands: list[Tokens] = [[]]
    operators = []
    depth = 0
    for token in expression:
        depth += (token.string in ("(", "[", "{")) - (token.string in (")", "]", "}"))
        if depth == 0 and token.string == "if":
            return []
        if depth == 0 and token.string in ("and", "or"):
            operators.append(token.string)
            operands.append([])
        else:
            operands[-1].append(token)
    return [
        (operand, "and" in operators[max(index - 1, 0) : index + 1])
        for index, operand in enumerate(operands)
    ]


def find_conditions(source: str) -> Iterator[tuple[str, Tokens, bool]]:
    """Yields the function, the tokens and the removing value of each condition."""
    function, returns_bint = "", False
    for statement in read_statements(source):
        words = [token.string for token in statement]
        operands = []
        if words[:2] == ["cdef", "inline"]:
            function = words[words.index("(") - 1]
            returns_bint = words[2] == "bint"
        elif words[:1] in (["if"], ["elif"]) and words[-1] == ":":
            operands = split_operands(statement[1:-1])
        elif words[:1] == ["return"] and returns_bint and len(split_operands(statement[1:])) > 1:
            operands = split_operands(statement[1:])
        for tokens, forced in operands:
            yield function, tokens, forced


def add_import(source: str) -> str:
    """Puts IMPORT before the first import. A line of a docstring may also start with "from"."""
    first = next(each[0] for each in read_statements(source) if each[0].string == "from")
    lines = source.splitlines(keepends=True)
    lines.insert(first.start[0] - 1, IMPORT)
    return "".join(lines)


def add_switches(file: str, source: str, conditions: list[Condition]) -> str:
    """Returns the source with switches. Each has the number of its new entry in `conditions`."""
    line_starts = [0, 0, *accumulate(map(len, source.splitlines(keepends=True)))]
    result, copied = "", 0
    for function, tokens, forced in find_conditions(source):
        begin = line_starts[tokens[0].start[0]] + tokens[0].start[1]
        end = line_starts[tokens[-1].end[0]] + tokens[-1].end[1]
        text = source[begin:end]
        result += source[copied:begin]
        result += f"mutant({len(conditions)}, {forced}, True if ({text}) else False)"
        copied = end
        conditions.append(Condition(file, tokens[0].start[0], function, " ".join(text.split())))
    result += source[copied:]
    return add_import(result)
