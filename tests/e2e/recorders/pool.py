"""Workers read what their parent has written, which is valid only in one part. See ../recorders.rs."""

import multiprocessing
import sys

from labrys import History

history = History("history.jsonl")


def client(number: int) -> None:
    for value in range(20):
        with history.operation("write", f"own {number}", value):
            pass
        with history.operation("read", "k") as read:
            read.result = "first"


if __name__ == "__main__":
    with history.operation("write", "k", "first"):
        pass
    with multiprocessing.get_context(sys.argv[1]).Pool(3) as pool:
        pool.map(client, range(6))
    history = History("history.jsonl")
    with history.operation("write", "k", "second"):
        pass
    with history.operation("read", "k") as last:
        last.result = "second"
