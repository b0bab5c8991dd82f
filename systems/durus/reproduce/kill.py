"""Kills Durus during a pack, without Labrys. The control is killed one rename later."""

import logging
import os
import signal
import tempfile

from durus.connection import Connection
from durus.file_storage import FileStorage


def commit_and_pack(path, last_rename):
    def rename(old, new):
        os.replace(old, new)
        if new.endswith(last_rename):
            os.kill(os.getpid(), signal.SIGKILL)

    connection = Connection(path)
    for n in range(100):
        connection.get_root()[n] = n
        connection.commit()
    os.rename = rename
    connection.pack()


logging.disable(logging.INFO)
for name, last_rename in ("test", "data.prepack"), ("control", "data"):
    with tempfile.TemporaryDirectory() as directory:
        path = f"{directory}/data"
        if os.fork() == 0:
            commit_and_pack(path, last_rename)
            os._exit(1)
        assert os.wait()[1] == signal.SIGKILL
        connection = Connection(FileStorage(path, repair=True))
        print(f"{name}: {len(connection.get_root())} of 100 commits remain")
        connection.pack()
        print("  bytes after the next pack:", {file.name: file.stat().st_size for file in os.scandir(directory)})
