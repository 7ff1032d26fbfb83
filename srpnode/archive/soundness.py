"""Finds damage that SQLite does not report, but that would make each step fail.

A flipped bit can rename a table or a column, or change the type of a value. The functions raise
DamageError for that, and sqlite3.Error if they cannot read the file.
"""

import contextlib
import re
import sqlite3
import struct
from collections.abc import Iterator

from srpnode.archive import schema
from srpnode.archive.meta import DamageError

TYPE_ERRORS = TypeError, ValueError, OverflowError, AttributeError, struct.error
COMMENTS_AND_SPACES = re.compile(rb"--.*|\s")
# Each packet has a checksum instead. In `losses`, a blob can take the place of `is_fetched`.
CHECKED_TABLES = "purges", "links", "visits", "losses", "rooms"


@contextlib.contextmanager
def suspecting(db: sqlite3.Connection) -> Iterator[None]:
    """Before an error passes as a bug, looks whether a value of the wrong type explains it."""
    try:
        yield
    except TYPE_ERRORS:
        check_types(db)
        raise


def check_schema(db: sqlite3.Connection) -> None:
    with contextlib.closing(sqlite3.connect(":memory:")) as model:
        model.text_factory = bytes
        model.executescript(schema.TABLES)
        if not _list_definitions(model) <= _list_definitions(db):
            raise DamageError("its schema is damaged")


def _list_definitions(db: sqlite3.Connection) -> set[bytes]:
    rows = db.execute("SELECT CAST(sql AS TEXT) FROM sqlite_schema WHERE sql IS NOT NULL")
    return {COMMENTS_AND_SPACES.sub(b"", sql) for (sql,) in rows}


def check_types(db: sqlite3.Connection, tables: tuple[str, ...] = CHECKED_TABLES) -> None:
    """It reads the tables whole, so call it for the large ones only after a failure."""
    for table in tables:
        columns = db.execute("SELECT name, type FROM pragma_table_info(?)", (table,)).fetchall()
        is_wrong = " OR ".join(
            f"typeof({name.decode()}) != '{kind.decode().lower()}'"
            for name, kind in columns
            if name != b"is_fetched"
        )
        if db.execute(f"SELECT 1 FROM {table} WHERE {is_wrong} LIMIT 1").fetchone():
            raise DamageError(f"its table {table} is damaged")
