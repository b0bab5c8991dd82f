"""Registers in an append-only log, with at most one planted bug: log_store.py DATA BUG."""

import os
import socket
import sys
import time
import zlib

data, bug = sys.argv[1:]
log = os.open(f"{data}/log", os.O_RDWR | os.O_CREAT | os.O_APPEND)
values, latest = {}, 0


def apply(stamp, key, value):
    if bug != "orders-by-clock" or int(stamp) > values.get(key, (0,))[0]:
        values[key] = (int(stamp), value)


def recover():
    """Copies the intact records to a new log, because a failed sync may have left them only in memory."""
    global log
    text, length = os.pread(log, 1 << 24, 0), 0
    for line in text.split(b"\n")[:-1]:
        if line[:8] != b"%08x" % zlib.crc32(line[8:]):
            break
        apply(*line[8:].split())
        length += len(line) + 1
    with open(f"{data}/new", "wb") as new:
        new.write(text if bug == "keeps-torn-tail" else text[:length])
        new.flush()
        os.fsync(new)
    os.rename(f"{data}/new", f"{data}/log")
    os.fsync(os.open(data, os.O_RDONLY))
    log = os.open(f"{data}/log", os.O_RDWR | os.O_APPEND)


def write(key, value):
    """Returns whether the write is acknowledged. The correct store exits at any error."""
    global latest
    latest = max(latest + 1, time.time_ns())
    body = (b"%d %s %s" % (latest, key, value)).ljust(300)
    record, length = b"%08x%s\n" % (zlib.crc32(body), body), os.fstat(log).st_size
    try:
        if os.write(log, record) < len(record):
            raise OSError("short write")
    except OSError:
        if bug == "keeps-partial-write":
            return False
        if bug != "ignores-failed-write":
            raise
        os.ftruncate(log, length)
    try:
        os.fsync(log)
    except OSError:
        if bug != "ignores-failed-sync":
            raise
    apply(latest, key, value)
    return True


def answer(request):
    method, path = request.split()[:2]
    if method == b"PUT":
        return (200 if write(*path.split(b"=")) else 500), b""
    return (200, values[path][1]) if path in values else (404, b"")


recover()
server = socket.create_server(("", 8080))
while True:
    with server.accept()[0] as client:
        client.settimeout(0.2)
        try:
            if request := client.recv(4096):
                status, body = answer(request)
                head = b"HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
                client.sendall(head % (status, len(body)) + body)
        except (ConnectionError, TimeoutError):
            pass
