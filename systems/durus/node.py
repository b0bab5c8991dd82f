"""Sets in Durus's FileStorage, which is packed after every 25th element."""

import sys

from durus.btree import BTree
from durus.connection import Connection
from durus.file_storage import FileStorage
from durus.logger import logger
from server import serve

logger.setLevel("WARNING")
connection = Connection(FileStorage(f"{sys.argv[3]}/data.durus", repair=True))


def execute(f, key, value):
    connection.abort()
    if f == "read":
        return list(connection.get_root().get(key, []))
    connection.get_root().setdefault(key, BTree())[value] = f"{value:40}"
    connection.commit()
    if value % 25 == 0:
        connection.pack()
    return value


serve(execute)
