"""Kills ZODB during a pack, without Labrys. The control is killed one rename later."""

import os
import signal
import tempfile

import ZODB


def commit_and_pack(path, last_rename):
    def rename(old, new):
        os.replace(old, new)
        if new.endswith(last_rename):
            os.kill(os.getpid(), signal.SIGKILL)

    db = ZODB.DB(path)
    for n in range(100):
        with db.transaction() as connection:
            connection.root()[n] = n
    os.rename = rename
    db.pack()


for name, last_rename in ("test", "Data.fs.old"), ("control", "Data.fs"):
    with tempfile.TemporaryDirectory() as directory:
        path = f"{directory}/Data.fs"
        if os.fork() == 0:
            commit_and_pack(path, last_rename)
            os._exit(1)
        assert os.wait()[1] == signal.SIGKILL
        db = ZODB.DB(path)
        with db.transaction() as connection:
            print(f"{name}: {len(connection.root())} of 100 commits remain")
            connection.root()["new"] = 1
        db.pack()
        print("  bytes after the next pack:", {file.name: file.stat().st_size for file in os.scandir(directory)})
        db.close()
