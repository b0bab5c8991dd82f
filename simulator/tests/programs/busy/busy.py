"""Performs the rounds of ../../supervisor/busy.rs, such as "allocate,clock:sleep:50"."""

import contextlib
import gc
import os
import queue
import select
import socket
import sys
import threading
import time

mutex = threading.Lock()


def start(function, *arguments):
    thread = threading.Thread(target=function, args=arguments)
    thread.start()
    return thread


def lock():
    with mutex:
        pass


def hold():
    with mutex:
        select.select([], [], [], 0)


def nap():
    with mutex:
        time.sleep(0.001)


def loop(shape, done):
    if shape == "spin":
        while not done:
            pass
    elif shape == "count":
        count = 1
        while not done:
            count += count.bit_length()
    elif shape == "exchange":
        requests, replies = queue.SimpleQueue(), queue.SimpleQueue()
        start(lambda: [replies.put(value) for value in iter(requests.get, None)])
        while not done:
            requests.put(1)
            replies.get()
        requests.put(None)
    else:
        step = {
            "allocate": lambda: bytearray(1 << 20),
            "collect": gc.collect,
            "clock": time.monotonic,
            "yield": lambda: time.sleep(0),
            "lock": lock,
            "hold": hold,
            "nap": nap,
            "call": lambda: os.path.exists("missing"),
        }[shape]
        while not done:
            step()


def wait(kind, seconds):
    if kind == "sleep":
        time.sleep(seconds)
    elif kind == "timer":
        fired = threading.Event()
        threading.Timer(seconds, fired.set).start()
        fired.wait()
    else:
        with socket.create_server(("127.0.0.1", 0)) as listener:
            client = socket.create_connection(listener.getsockname(), {"socket": None, "timeout": seconds}[kind])
            with client, listener.accept()[0] as server, contextlib.suppress(TimeoutError):
                if kind == "socket":
                    threading.Timer(seconds, server.send, [b"1"]).start()
                client.recv(1)


for text in sys.argv[1:]:
    shapes, kind, milliseconds = text.split(":")
    done = []
    began = time.monotonic()
    loops = [start(loop, shape, done) for shape in shapes.split(",")]
    wait(kind, int(milliseconds) / 1000)
    with mutex:
        done.append(True)
    for thread in loops:
        thread.join()
    print(text, int((time.monotonic() - began) * 1000), flush=True)
