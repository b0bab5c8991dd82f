"""Records two parts in processes that run one after another, and one from forked clients. See ../recorders.rs."""

import os
import subprocess
import sys

from labrys import History


def record(history, key, result=2):
    for value in (1, 2):
        with history.operation("write", key, value):
            pass
    with history.operation("read", key) as read:
        read.result = result


def fork(action):
    child = os.fork()
    if child == 0:
        action()
        os._exit(0)
    return child


if sys.argv[1:]:
    record(History("history.jsonl"), "k", int(sys.argv[1]))
else:
    subprocess.run([sys.executable, __file__, os.environ["RESULT"]], check=True)
    os.waitpid(fork(lambda: record(History("history.jsonl"), "k")), 0)
    shared = History("history.jsonl")
    for client in [fork(lambda: [record(shared, f"{os.getpid()} {key}") for key in range(50)]) for _ in range(4)]:
        os.waitpid(client, 0)
