"""What only the supervisor can do, each checked by its effect. `effects.py NAME` runs one function."""

import ctypes, mmap, os, random, select, socket, subprocess, sys, threading, time

from inside import impair, on, request

A, B, C = "10.0.0.1", "10.0.0.2", "10.0.0.3"


def pair(client, server):
    listener = on(server, socket.create_server, (server, 0))
    return on(client, socket.create_connection, listener.getsockname()), listener.accept()[0]


def degrade(**fields):
    return {"degrade": fields}


def arrives(receiver, seconds):
    return bool(select.select([receiver], [], [], seconds)[0])


def fails_with(kind, function, *arguments):
    try:
        function(*arguments)
    except kind:
        return True
    return False


def a_cut_holds_bytes_in_one_direction():
    (a, b), (a_to_c, c) = pair(A, B), pair(A, C)
    listener = on(B, socket.create_server, (B, 80))
    impair("cut", [A], [B], "cut")
    a.send(b"one"), a.send(b"two"), b.send(b"back"), a_to_c.send(b"other")
    assert not arrives(b, 600) and a.recv(9) == b"back" and c.recv(9) == b"other"
    assert fails_with(TimeoutError, on, A, socket.create_connection, (B, 80), 5) and not arrives(listener, 0)
    assert request("affected", "cut") >= 2
    request("repair", "cut")
    assert b.recv(6, socket.MSG_WAITALL) == b"onetwo"


def a_delay_keeps_the_order():
    a, b = pair(A, B)
    impair("slow", [A], [B], degrade(min_us=1_000_000, max_us=2_000_000))
    for byte in range(100):
        a.send(bytes([byte]))
        time.sleep(0.001)
    assert not arrives(b, 0.8) and arrives(b, 1.2)
    assert b.recv(100, socket.MSG_WAITALL) == bytes(range(100))


def a_loss_costs_a_retransmission():
    a, b = pair(A, B)
    impair("lossy", [A], [B], degrade(loss_permille=500))
    late = [(a.send(b"x"), not arrives(b, 0.1), b.recv(1))[1] for _ in range(100)]
    assert 25 < sum(late) < 75 and request("affected", "lossy") == sum(late)


def a_cut_of_data_lets_connections_through():
    impair("cut", [A], [B], "cut-data")
    a, b = pair(A, B)
    a.send(b"x"), b.send(b"y")
    assert a.recv(1) == b"y" and not arrives(b, 600)
    request("repair", "cut")
    assert b.recv(1) == b"x"


def a_reset_breaks_both_ends():
    (a, b), (a_to_c, c) = pair(A, B), pair(A, C)
    impair("reset", [B], [A], degrade(reset_permille=1000))
    b.send(b"x")
    assert fails_with(ConnectionResetError, a.recv, 1) and fails_with(ConnectionResetError, b.send, b"x")
    assert a_to_c.send(b"x") == 1 and c.recv(1) == b"x"


def seconds_until_timeout(function, *arguments):
    before = time.monotonic()
    assert fails_with(TimeoutError, function, *arguments)
    return round(time.monotonic() - before)


def connections_time_out_as_tcp_7_says():
    (plain, _a), (impatient, _b), (probing, _c), (idle, _d) = (pair(A, B) for _ in range(4))
    impair("cut", [A, B], [A, B], "cut")
    impatient.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 3000)
    assert impatient.send(b"x") and seconds_until_timeout(impatient.recv, 1) == 3
    for name, value in [(socket.TCP_KEEPIDLE, 10), (socket.TCP_KEEPINTVL, 2), (socket.TCP_KEEPCNT, 3)]:
        probing.setsockopt(socket.IPPROTO_TCP, name, value)
    probing.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    assert 13 <= seconds_until_timeout(probing.recv, 1) <= 16
    assert 127 <= seconds_until_timeout(on, A, socket.create_connection, (B, 80)) <= 135
    assert plain.send(b"x") and 900 < seconds_until_timeout(plain.recv, 1) < 1050
    assert not arrives(idle, 86400)


def an_acknowledgement_is_lost_with_its_reply():
    a, b = pair(A, B)
    a.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 3000)
    a.send(b"x"), b.recv(1), impair("cut", [A, B], [A, B], "cut"), b.send(b"y")
    assert seconds_until_timeout(a.recv, 1) == 3


def a_machine_that_forgets_a_connection_resets_it_when_asked():
    a, b = pair(A, B)
    request("forget-connections", B)
    b.close()
    assert not arrives(a, 600) and a.send(b"x") and fails_with(ConnectionResetError, a.recv, 1)


def machines_have_their_own_ports():
    first, second = (on(address, socket.create_server, ("0.0.0.0", 80)) for address in [A, B])
    assert on(A, socket.create_connection, ("127.0.0.1", 80)) and arrives(first, 1) and not arrives(second, 1)
    assert fails_with(ConnectionRefusedError, on, C, socket.create_connection, ("127.0.0.1", 80))


def machines_have_their_own_clocks():
    on(A, time.sleep, 1)
    before = on(A, time.monotonic)
    request("set-clock", {"machine": A, "offset_ns": -60 * 10**9, "drift_ppm": 1_000_000})
    assert 0 <= on(A, time.monotonic) - before < 0.01
    assert round(int(on(A, subprocess.check_output, ["date", "+%s%N"])) / 1e9 - time.time()) == -60
    before = time.monotonic()
    on(A, time.sleep, 20)
    assert round(time.monotonic() - before) == 10 and round(request("clock-offset", A) / 1e9) == -50


def datagrams_are_lost_and_duplicated():
    sender, receiver = (on(address, socket.socket, type=socket.SOCK_DGRAM) for address in (A, B))
    receiver.bind((B, 53))

    def copies(impairment):
        impair("rule", [A], [B], impairment)
        sender.sendto(b"x", (B, 53))
        request("repair", "rule")
        return [receiver.recvfrom(1)[1][0] for _ in range(3) if arrives(receiver, 1)]

    assert copies(degrade()) == [A] and copies(degrade(duplicate_permille=1000)) == [A, A]
    assert copies("cut") == copies(degrade(loss_permille=1000)) == []


def a_link_can_be_narrow_or_grow_slower():
    client, server = pair(A, B)

    def seconds(count):
        before = time.monotonic()
        client.sendall(bytes(count))
        server.recv(count, socket.MSG_WAITALL)
        return round(time.monotonic() - before)

    impair("rule", [A], [B], degrade(kbit_per_s=8))
    assert seconds(3000) == 3
    impair("rule", [A], [B], degrade(min_us=4_000_000, growth_us=10_000_000))
    assert seconds(1) == 0 and time.sleep(5) is None and [seconds(1), time.sleep(9), seconds(1)] == [2, None, 4]


def the_machine_is_read_only():
    assert os.listdir("/tmp") == [] and fails_with(OSError, open, "/etc/labrys-test", "w")
    assert fails_with(PermissionError, open("/proc/interrupts").read)


def print_what_varies():
    """Prints everything that differs between two runs on a real kernel."""
    order = []
    work = lambda name: [(order.append(name), os.sched_yield(), os.stat(".")) for _ in range(50)]
    threads = [threading.Thread(target=work, args=(name,)) for name in "abcd"]
    [thread.start() for thread in threads], [thread.join() for thread in threads]
    print("".join(order))
    print(round(time.time() - time.monotonic(), 3))
    print(random.random(), hash("text"), open("/dev/urandom", "rb").read(8), id(object()), os.getpid())
    print(time.time(), time.monotonic(), time.process_time(), os.times(), os.getloadavg(), ctypes.CDLL(None).sched_getcpu())
    open("file", "w").close()
    print(os.stat("file"), os.stat("."), os.fstat(os.pipe()[0]), os.stat("/proc/self"), os.statvfs("."), pair(A, B))
    names = "self/stat self/status self/statm self/maps self/mountinfo meminfo stat uptime cpuinfo sys/kernel/random/uuid"
    print([open(f"/proc/{name}").read() for name in names.split()], os.readlink("/proc/self/ns/pid"))
    print(subprocess.check_output("date +%N; stat file; mktemp; ls -li /proc/self/fd", shell=True))


def call_something_unknown():
    assert ctypes.CDLL(None).msgget(0, 0) == -1
    fails_with(OSError, socket.socket().setsockopt, socket.IPPROTO_TCP, 1234, 1)
    on(A, subprocess.check_call, ["grep", "-q", "VmRSS", "/proc/self/status"])


def a_loop_without_end_does_not_stop_the_others():
    for loop in ["while True: pass", "import os\nwhile True: sum(range(5_000_000)), os.stat('/')"]:
        looping = on(A, subprocess.Popen, [sys.executable, "-S", "-c", loop])
        time.sleep(2)
        looping.kill()
        assert looping.wait() == -9


def a_thread_that_always_computes_lets_its_process_work():
    def compute(number=1):
        while True:
            number = number * 31 % 1_000_003

    threading.Thread(target=compute, daemon=True).start()
    began = time.monotonic()
    for _ in range(50):
        time.sleep(0.01)
    assert time.monotonic() - began < 20


def print_how_long_a_spin_with_backoff_takes():
    # do { for (n = 30; n; n--) pause; } while (!*flag);
    code = mmap.mmap(-1, mmap.PAGESIZE, prot=mmap.PROT_READ | mmap.PROT_WRITE | mmap.PROT_EXEC)
    code.write(bytes.fromhex("b91e000000 f390 ffc9 75fa 833f00 74f0 c3"))
    spin = ctypes.CFUNCTYPE(None, ctypes.c_void_p)(ctypes.addressof(ctypes.c_char.from_buffer(code)))
    flag = ctypes.c_int()
    threading.Timer(0.05, setattr, (flag, "value", 1)).start()
    began_ns = time.monotonic_ns()
    spin(ctypes.addressof(flag))
    print(time.monotonic_ns() - began_ns)


def read_part_of_a_file():
    if len(sys.argv) == 3:
        # Only the files of nodes are traced.
        return on(A, subprocess.check_call, [sys.executable, "-SB", *sys.argv, "on a node"])
    offset, length = map(int, sys.argv[2].split())
    file = os.open("file", os.O_RDWR | os.O_CREAT)
    os.write(file, b"abc")
    os.lseek(file, offset, os.SEEK_SET)
    os.read(file, length)


def block_in_the_kernel():
    os.mkfifo("fifo")
    ctypes.CDLL(None).syscall(437, -100, b"fifo", bytes(24), 24)


def wait_for_ever():
    threading.Event().wait()


globals()[sys.argv[1]]()
