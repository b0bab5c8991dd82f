"""Sets in UnQLite. A transaction stores an element under the next number, and the new size of its set."""

import sys

from server import serve
from unqlite import UnQLite

db = UnQLite(f"{sys.argv[3]}/data.db")


def size(key):
    try:
        return int(db.fetch(key))
    except KeyError:
        return 0


def execute(f, key, value):
    count = size(key)
    if f == "read":
        return [int(db.fetch(f"{key}/{n}")) for n in range(count) if db.exists(f"{key}/{n}")]
    with db.transaction():
        db.store(f"{key}/{count}", f"{value:200}")
        db.store(key, str(count + 1))
    return value


serve(execute)
