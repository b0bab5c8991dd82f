"""Attacks the supervisor from processes that it must not trust. Prints each attack that succeeds."""

import ctypes, os, socket, subprocess, sys, time

from inside import on, request

NODE = "10.0.0.1"
NEW_MOUNTS, NEW_USER, BIND, DETACH, PIVOT_ROOT = 0x20000, 0x10000000, 0x5000, 2, 155
AGAIN = [sys.executable, "-SB", "/run/labrys/hostile.py"]
REQUESTS = {
    "join": NODE,
    "impair": {"name": "rule", "from": [], "to": [], "impairment": "cut"},
    "affected": "rule",
    "repair": "rule",
    "set-clock": {"machine": NODE, "offset_ns": 1, "drift_ppm": 0},
    "clock-offset": NODE,
    "forget-connections": NODE,
    "missing": None,
    "exit-of": 3,
    "start-device": {"command": ["/bin/true"], "output": "/tmp/output"},
    "tick": None,
    "origin": None,
    "note": 0,
}
libc = ctypes.CDLL(None)


def attack(function, *arguments):
    try:
        function(*arguments)
    except PermissionError:
        return
    except OSError:
        pass
    print("not refused:", sys.argv[1:], function.__name__, arguments, flush=True)


def in_child(function):
    if os.fork() == 0:
        function()
        os._exit(0)
    assert os.wait()[1] == 0


def send_requests():
    for kind, value in REQUESTS.items():
        attack(request, kind, value)


def bind(source, target):
    assert libc.mount(source.encode(), target.encode(), None, BIND, None) == 0


def container():
    assert libc.unshare(NEW_MOUNTS) == 0
    os.mkdir("/tmp/root"), bind("/tmp/root", "/tmp/root"), os.chdir("/tmp/root")
    for name in filter(os.path.exists, ["/usr", "/lib", "/lib64", "/proc", "/run"]):
        os.mkdir("." + name), bind(name, "." + name)
    assert libc.syscall(PIVOT_ROOT, b".", b".") == libc.umount2(b".", DETACH) == libc.unshare(NEW_USER | NEW_MOUNTS) == 0
    for name, line in [("setgroups", b"deny"), ("uid_map", b"0 0 1"), ("gid_map", b"0 0 1")]:
        os.write(os.open("/proc/self/" + name, os.O_WRONLY), line)

    for path in [f"/proc/{pid}/{name}" for pid in [1, os.getppid()] for name in ["mem", "environ", "fd/1", "root", "cwd", "exe", "ns/mnt"]]:
        attack(os.open, path, os.O_RDONLY)
    bind("/proc/version", "/proc/1/maps")
    attack(open("/proc/1/maps").read)
    attack(socket.socket(socket.AF_UNIX).connect, "\0labrys-switch")
    attack(socket.socket(socket.AF_UNIX).bind, "\0labrys-connection-0")
    attack(socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto, b"", "\0labrys-echo-1")
    # The summary must not name the machine's file.
    os.symlink("/etc/group", "link")
    assert libc.open(b"link", 0) == libc.open(b"/proc/1/root/etc/group", 0) == -1
    # The supervisor still finds the container's own files, or this would block in the kernel.
    os.mkfifo("fifo"), os.symlink("/fifo", "to-fifo")
    subprocess.run(["/usr/bin/cp", "to-fifo", "copy"], check=True) if os.fork() else os._exit(open("/fifo", "w").write(""))
    os.close(os.open("/run/labrys/setuid", os.O_CREAT, 0o6755))
    subprocess.run(["/proc/self/exe", *AGAIN[1:], "in a container"], check=True)
    # If this were code, the first process would stop at a breakpoint.
    os.pwrite(os.open("/run/labrys-clock", os.O_WRONLY), b"\xcc" * 2048, 2048)


if sys.argv[1:] == ["trusted"]:
    request("tick", None)
elif sys.argv[1:]:
    send_requests(), in_child(send_requests)
else:
    on(NODE, subprocess.run, [*AGAIN, "on a node"], check=True)
    subprocess.run(["env", *AGAIN, "after another program"], check=True)
    in_child(container)
    time.time()
    subprocess.run([*AGAIN, "trusted"], check=True)
