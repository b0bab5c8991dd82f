"""Sets in ZODB's FileStorage, which is packed after every 25th element."""

import sys

import ZODB
from BTrees.OOBTree import OOBTree
from server import serve

db = ZODB.DB(f"{sys.argv[3]}/Data.fs")


def execute(f, key, value):
    with db.transaction() as connection:
        if f == "read":
            return list(connection.root().get(key, []))
        connection.root().setdefault(key, OOBTree())[value] = f"{value:40}"
    if value % 25 == 0:
        db.pack()
    return value


serve(execute)
