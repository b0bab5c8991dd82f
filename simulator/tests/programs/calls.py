"""Small programs whose output must be the same on the real kernel and in the supervisor. `calls.py NAME` runs one.

None of them prints anything that depends on timing: a sleep only makes the interesting order likely on the real kernel.
"""

import ctypes, errno, fcntl, hashlib, mmap, os, select, signal, socket, struct, subprocess, sys, threading, time

libc = ctypes.CDLL(None, use_errno=True)
CASES = {}
BIG = bytes(range(256)) * 40_000


def case(function):
    CASES[function.__name__] = function


def attempt(function, *arguments):
    try:
        return function(*arguments)
    except OSError as error:
        return errno.errorcode.get(error.errno, type(error).__name__)


def raw(function, *arguments):
    """Calls libc, which unlike Python does not retry after EINTR."""
    result = function(*arguments)
    return errno.errorcode[ctypes.get_errno()] if result == -1 else result


def later(function, *arguments):
    thread = threading.Timer(0.02, function, arguments)
    thread.start()
    return thread


def child(function):
    pid = os.fork()
    if pid == 0:
        os._exit(function() or 0)
    return pid


def status(pid):
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def state(pid):
    with open(f"/proc/{pid}/stat") as file:
        return file.read().rsplit(") ")[1][0]


def until(condition):
    while not condition():
        time.sleep(0.001)


def pair():
    with socket.create_server(("127.0.0.1", 0)) as server:
        client = socket.create_connection(server.getsockname())
        return client, server.accept()[0]


def digest_of(read):
    return hashlib.sha1(b"".join(iter(lambda: read(65536), b""))).hexdigest()


def keep_interrupting():
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)


def timespec(seconds):
    return (ctypes.c_long * 2)(int(seconds), int(seconds % 1 * 1e9))


@case
def blocking_write_to_a_pipe():
    reader, writer = os.pipe()
    pid = child(lambda: (os.close(writer), print(digest_of(lambda count: os.read(reader, count)), flush=True))[1])
    written = os.write(writer, BIG), os.writev(writer, [BIG[:70_000], b"", BIG])
    os.close(writer)
    print(status(pid), written)


@case
def blocking_write_to_a_socket():
    client, server = pair()
    thread = later(lambda: print(digest_of(server.recv)))
    sent = client.send(BIG), client.sendmsg([BIG, b"end"])
    client.close()
    thread.join()
    print(sent)


@case
def write_to_a_closed_pipe():
    reader, writer = os.pipe()
    os.close(reader)
    print(attempt(os.write, writer, b"x"))
    print(status(child(lambda: (signal.signal(signal.SIGPIPE, signal.SIG_DFL), os.write(writer, b"x"))[1])))


@case
def a_signal_ends_a_blocking_write_early():
    _reader, writer = os.pipe()
    keep_interrupting()
    print(raw(libc.write, writer, BIG, len(BIG)), raw(libc.write, writer, BIG, len(BIG)))


@case
def signals_interrupt_blocked_calls():
    reader, _writer = os.pipe()
    poller, buffer, word = select.epoll(), ctypes.create_string_buffer(64), ctypes.c_int(0)
    sleeper = child(signal.pause)
    keep_interrupting()
    remaining = timespec(0)
    print(raw(libc.nanosleep, timespec(1000), remaining), 900 < remaining[0] < 1000)
    print(raw(libc.read, reader, buffer, 1), raw(libc.pause), raw(libc.poll, None, 0, -1))
    print(raw(libc.select, 0, None, None, None, None), raw(libc.epoll_wait, poller.fileno(), buffer, 1, -1))
    print(raw(libc.waitpid, sleeper, None, 0), raw(libc.syscall, 202, ctypes.byref(word), 128, 0, None))
    os.kill(sleeper, signal.SIGKILL)


@case
def sa_restart_restarts_a_read():
    reader, writer = os.pipe()
    keep_interrupting()
    signal.siginterrupt(signal.SIGALRM, False)
    child(lambda: (time.sleep(0.1), os.write(writer, b"abc"))[0])
    print(raw(libc.read, reader, ctypes.create_string_buffer(8), 8))


@case
def ignored_signals_do_not_interrupt():
    signal.signal(signal.SIGUSR1, signal.SIG_IGN)
    child(lambda: (time.sleep(0.01), os.kill(os.getppid(), signal.SIGUSR1))[0])
    print(raw(libc.nanosleep, timespec(0.1), None), raw(libc.poll, None, 0, 10))


@case
def the_main_thread_takes_a_signal():
    for _ in range(4):
        threading.Thread(target=threading.Event().wait, daemon=True).start()
    signal.signal(signal.SIGTERM, lambda *_: (print("handled"), sys.exit(0)))
    child(lambda: (time.sleep(0.05), os.kill(os.getppid(), signal.SIGTERM))[0])
    while True:
        time.sleep(1000)


@case
def waiting_for_signals():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1, signal.SIGUSR2, signal.SIGCHLD])
    print(signal.sigtimedwait([signal.SIGUSR1], 0.01))
    later(signal.pthread_kill, threading.get_ident(), signal.SIGUSR1)
    print(signal.sigwait([signal.SIGUSR1]))
    pid = child(lambda: 3)
    information = signal.sigwaitinfo([signal.SIGCHLD])
    print(information.si_pid == pid, information.si_status)
    signal.signal(signal.SIGUSR2, lambda *_: None)
    nothing = ctypes.create_string_buffer(128)
    for wait in [lambda: libc.sigsuspend(nothing), lambda: libc.ppoll(None, 0, timespec(1000), nothing)]:
        os.kill(os.getpid(), signal.SIGUSR2)
        print(raw(wait))


@case
def stopping_and_killing():
    reader, writer = os.pipe()
    pid = child(lambda: (os.read(reader, 1), 7)[1])
    os.kill(pid, signal.SIGSTOP)
    until(lambda: state(pid) == "T")
    os.write(writer, b"x")
    time.sleep(0.05)
    print(state(pid), os.waitpid(pid, os.WNOHANG))
    os.kill(pid, signal.SIGCONT)
    print(status(pid))
    for number in [signal.SIGKILL, signal.SIGTERM]:
        pids = [child(lambda: (later(time.sleep, 1000), time.sleep(1000))[1]) for _ in range(2)]
        for pid in pids:
            os.setpgid(pid, pids[0])
        time.sleep(0.05)
        os.killpg(pids[0], number)
        print([status(pid) for pid in pids], attempt(os.kill, pids[0], 0))
    print(status(child(lambda: os.kill(os.getpid(), signal.SIGKILL))), attempt(os.wait))


@case
def a_child_dies_with_its_parent():
    reader, writer = os.pipe()

    def grandchild():
        libc.prctl(1, signal.SIGKILL)
        os.write(writer, b"x")
        signal.pause()

    pid = child(lambda: (child(grandchild), signal.pause())[1])
    os.close(writer)
    os.read(reader, 1)
    os.kill(pid, signal.SIGKILL)
    print(os.read(reader, 1), status(pid))


@case
def waiting_for_children():
    pid = child(lambda: (time.sleep(0.02), 5)[1])
    handle = os.pidfd_open(pid)
    print(os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT).si_status, state(pid))
    print(select.select([handle], [], [])[0] == [handle], status(pid))
    print(subprocess.run(["sh", "-c", "echo a | tr a b; sleep 0.01 & wait; exit 4"], capture_output=True))


@case
def exec_and_exit_of_threads():
    print(status(child(lambda: (later(os.execv, "/bin/sh", ["sh", "-c", "exit 9"]), time.sleep(1000))[1])))
    print(status(child(lambda: (later(os._exit, 6), libc.syscall(60, 0))[1])))


@case
def a_semaphore_shared_between_processes():
    memory = mmap.mmap(-1, 4096)
    semaphore = ctypes.byref(ctypes.c_char.from_buffer(memory))
    libc.sem_init(semaphore, 1, 0)
    print(raw(libc.sem_timedwait, semaphore, timespec(time.time() + 0.01)))
    child(lambda: (time.sleep(0.02), libc.sem_post(semaphore))[1])
    print(raw(libc.sem_wait, semaphore))


@case
def timers():
    timer = libc.timerfd_create(time.CLOCK_MONOTONIC, 0)
    setting = (ctypes.c_long * 4)(0, 10**7, 0, 10**7)
    libc.timerfd_settime(timer, 0, setting, None)
    time.sleep(0.05)
    print(struct.unpack("Q", os.read(timer, 8))[0] >= 4, struct.unpack("Q", os.read(timer, 8))[0] >= 1)
    libc.timerfd_settime(timer, 0, (ctypes.c_long * 4)(0, 0, 1000, 0), setting)
    print(setting[1], select.select([timer], [], [], 0.03)[0])
    libc.timerfd_gettime(timer, setting)
    print(900 < setting[2] < 1000, signal.alarm(1000), signal.alarm(0) > 900)
    print(status(child(lambda: (signal.setitimer(signal.ITIMER_REAL, 0.01), time.sleep(1000))[1])))


@case
def timeouts_are_not_early():
    reader, _writer = os.pipe()
    poller, event, (client, _server) = select.poll(), threading.Event(), pair()
    poller.register(reader)
    client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 0, 40_000))
    waits = [time.sleep, event.wait, select.epoll().poll, lambda s: poller.poll(s * 1000)]
    for wait in waits + [lambda s: select.select([reader], [], [], s), lambda _: attempt(client.recv, 1)]:
        before, wall = time.monotonic(), time.time()
        print(wait(0.02), time.monotonic() - before >= 0.02, time.time() - wall >= 0.0199)
    now = timespec(0)
    libc.gettimeofday(now, None)
    print(abs(now[0] - time.time()) < 100, abs(libc.time(None) - time.time()) < 100)


@case
def addresses_of_sockets():
    server = socket.create_server(("0.0.0.0", 0))
    port = server.getsockname()[1]
    print(server.getsockname()[0], attempt(server.getpeername), attempt(socket.socket().bind, ("127.0.0.1", port)))
    print(attempt(socket.socket().bind, ("192.0.2.1", 0)))
    client = socket.create_connection(("127.0.0.1", port))
    accepted, address = server.accept()
    print(address == client.getsockname() == accepted.getpeername(), accepted.getsockname() == client.getpeername())
    client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    print(client.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY), socket.socket(fileno=os.dup(client.fileno())).family)
    client.send(b"ab")
    print(accepted.recvfrom(1), accepted.recvmsg(1), attempt(client.connect, ("127.0.0.1", port)))


@case
def connecting_without_blocking():
    server, closed = socket.create_server(("127.0.0.1", 0)), socket.socket()
    closed.bind(("127.0.0.1", 0))
    print(attempt(socket.create_connection, closed.getsockname()))
    for address in [server.getsockname(), closed.getsockname()]:
        client = socket.socket()
        client.setblocking(False)
        print(attempt(client.connect, address), select.select([], [client], [])[1] == [client])
        print(client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR), client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))


@case
def closing_connections():
    client, server = pair()
    client.send(b"last")
    client.shutdown(socket.SHUT_WR)
    print(server.recv(4, socket.MSG_WAITALL), server.recv(1), server.send(b"reply"), client.recv(5, socket.MSG_WAITALL))
    server.close()
    print(client.recv(1))

    client, server = pair()
    client.send(b"unread")
    select.select([server], [], [])
    server.close()
    print(attempt(client.recv, 1), attempt(client.recv, 1), attempt(client.send, b"x"))

    client, server = pair()
    server.close()
    print(client.recv(1))
    until(lambda: attempt(client.send, b"x") != 1)
    print(attempt(client.send, b"x"))


@case
def receiving_everything():
    client, server = pair()
    client.send(b"ab")
    later(client.send, b"cd")
    print(server.recv(4, socket.MSG_WAITALL), attempt(server.recv, 1, socket.MSG_DONTWAIT))
    with open("file", "wb+") as file:
        file.write(BIG)
        thread = later(lambda: print(digest_of(server.recv)))
        file.seek(0)
        client.sendfile(file)
    client.close()
    thread.join()


@case
def passing_descriptors():
    left, right = socket.socketpair()
    reader, writer = os.pipe()
    later(socket.send_fds, left, [b"x"], [writer])
    message, [copy], _, _ = socket.recv_fds(right, 1, 1)
    os.write(copy, b"y")
    print(message, os.read(reader, 1))


@case
def file_locks():
    for lock in [fcntl.flock, fcntl.lockf]:
        reader, writer = os.pipe()

        def hold():
            lock(os.open("lock", os.O_RDWR | os.O_CREAT), fcntl.LOCK_EX)
            os.write(writer, b"x")
            time.sleep(0.05)
            os.write(writer, b"y")

        child(hold)
        os.read(reader, 1)
        with open("lock", "w") as file:
            lock(file, fcntl.LOCK_EX)
            os.set_blocking(reader, False)
            print(os.read(reader, 1))


@case
def file_metadata():
    os.mkdir("directory")
    with open("directory/a", "w") as file:
        os.link("directory/a", "directory/b")
        first = os.stat("directory/a")
        print(first == os.fstat(file.fileno()) == os.stat("directory/b"), abs(first.st_mtime - time.time()) < 100)
        print({entry.inode() for entry in os.scandir("directory")} == {first.st_ino})
        time.sleep(0.05)
        file.write("x")
        file.flush()
        os.fsync(file.fileno())
    print(os.stat("directory/a").st_mtime > first.st_mtime)
    os.utime("directory/a", (5, 5))
    print(os.stat("directory/a").st_mtime, subprocess.check_output(["stat", "-c", "%Y %h %s", "directory/a"]))
    reader, _writer = os.pipe()
    print(os.readlink(f"/proc/self/fd/{reader}") == f"pipe:[{os.fstat(reader).st_ino}]")


@case
def datagrams():
    server, client, other = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(3))
    server.bind(("0.0.0.0", 0))
    address = ("127.0.0.1", server.getsockname()[1])
    print(attempt(other.bind, address), attempt(client.send, b"x"), attempt(client.sendto, bytes(70_000), address))
    later(client.sendto, b"first", address)
    message, sender = server.recvfrom(3)
    print(message, sender == ("127.0.0.1", client.getsockname()[1]))
    client.connect(address)
    other.sendto(b"stranger", sender)
    server.sendmsg([b"re", b"ply"], [], 0, sender)
    print(client.recvmsg(100)[::3] == (b"reply", address), client.getpeername() == address, client.getsockname() == sender)
    os.write(client.fileno(), b"")
    print(server.recv(10), client.getsockopt(socket.SOL_SOCKET, socket.SO_PROTOCOL))
    server.close()
    print(client.send(b"x"), attempt(client.recv, 1))
    other.setsockopt(socket.IPPROTO_IP, 8, 1)
    other.sendto(b"self", ("127.0.0.1", other.getsockname()[1]))
    print(other.recvmsg(10, 100)[:2])


@case
def interfaces():
    print(socket.if_nameindex()[0], socket.if_nametoindex("lo"), socket.if_indextoname(1))
    first = ctypes.c_void_p()
    print(raw(libc.getifaddrs, ctypes.byref(first)), ctypes.c_char_p.from_address(first.value + 8).value)
    with socket.socket(type=socket.SOCK_DGRAM) as any_socket:
        print([fcntl.ioctl(any_socket, request, b"lo".ljust(40, b"\0"))[20:24] for request in [0x8915, 0x891B]])


@case
def signal_descriptors():
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1, signal.SIGCHLD])
    mask = ctypes.c_uint64(1 << signal.SIGUSR1 - 1 | 1 << signal.SIGCHLD - 1)
    descriptor, epoll = raw(libc.signalfd, -1, (ctypes.c_uint64 * 16)(mask), 0), select.epoll()
    epoll.register(descriptor, select.EPOLLIN)
    print(epoll.poll(0))
    os.kill(os.getpid(), signal.SIGUSR1)
    print(len(epoll.poll(0)), struct.unpack_from("4I", os.read(descriptor, 256)) == (10, 0, 0, os.getpid()), epoll.poll(0))
    child(lambda: time.sleep(0.02) or 7)
    print(struct.unpack_from("I36xi", os.read(descriptor, 128)))
    os.set_blocking(descriptor, False)
    print(attempt(os.read, descriptor, 128), attempt(os.read, descriptor, 8))


@case
def sessions():
    def lead():
        before = os.getsid(0)
        os.setsid()
        pid = os.getpid()
        inherits = status(child(lambda: os.getsid(0) == pid))
        print(before != pid, os.getsid(0) == os.getpgid(0) == pid, attempt(os.setsid), inherits, flush=True)

    status(child(lead))


@case
def shared_memory():
    libc.shmat.restype = ctypes.c_void_p
    segment = raw(libc.shmget, 0, 4096, 0o600)
    word = ctypes.c_int.from_address(libc.shmat(segment, None, 0))
    status(child(lambda: setattr(word, "value", 5)))
    print(word.value, raw(libc.shmctl, segment, 0, None))


@case
def files_have_the_time_of_their_change():
    changes = {
        "written": lambda name: os.write(os.open(name, os.O_WRONLY), b"x"),
        "emptied": lambda name: open(name, "w").close(),
        "touched": os.utime,
        "resized": lambda name: os.truncate(name, 5),
        "created": lambda name: open(name, "x").close(),
        "directory": lambda name: os.rename("moved", f"{name}/moved"),
    }
    os.mkdir("directory")
    for name in ["resized", "touched", "emptied", "written", "moved"]:
        open(name, "w").close()
    for name, change in changes.items():
        time.sleep(0.03)
        change(name)
    time.sleep(0.03)
    print(sorted(reversed(changes), key=os.path.getmtime), os.path.getmtime("directory/moved") < os.path.getmtime("written"))


@case
def named_pipes():
    os.mkfifo("fifo")
    later(lambda: open("fifo", "w").write("late writer"))
    print(open("fifo").read())
    reader = later(lambda: print(open("fifo").read()))
    with open("fifo", "w") as file:
        file.write("late reader")
    reader.join()


@case
def closing_without_lingering():
    for end in [0, 1]:
        ends = pair()
        ends[end].setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        ends[end].close()
        print(attempt(ends[1 - end].recv, 1), attempt(ends[1 - end].send, b"x"))


@case
def waiting_for_a_stop():
    pid = child(lambda: os.kill(os.getpid(), signal.SIGSTOP) or 3)
    print(os.WSTOPSIG(os.waitpid(-1, os.WUNTRACED)[1]), os.waitpid(pid, os.WUNTRACED | os.WNOHANG))
    os.kill(pid, signal.SIGCONT)
    print(status(pid))


@case
def asynchronous_io():
    context, events, data = ctypes.c_ulong(), (ctypes.c_long * 8)(), ctypes.create_string_buffer(b"data")
    print(raw(libc.syscall, 206, 2, ctypes.byref(context)))
    fields = [7, 0, 0, 1, 0, os.open("file", os.O_RDWR | os.O_CREAT), ctypes.addressof(data), 4, 0]
    request = ctypes.c_char_p(struct.pack("QIIHhIQQq16x", *fields))
    print(raw(libc.syscall, 208, context, ctypes.c_long(1), ctypes.c_long(2), events, struct.pack("qq", 0, 1000)))
    later(libc.syscall, 209, context, ctypes.c_long(1), ctypes.byref(request))
    print(raw(libc.syscall, 208, context, ctypes.c_long(1), ctypes.c_long(2), events, None), events[0], events[2], open("file").read())
    later(libc.syscall, 207, context)
    print(raw(libc.syscall, 208, context, ctypes.c_long(1), ctypes.c_long(2), events, None))


@case
def listening_on_all_addresses_of_both_families():
    server = socket.create_server(("::", 0), family=socket.AF_INET6, dualstack_ipv6=True)
    client = socket.create_connection(("127.0.0.1", server.getsockname()[1]))
    accepted, peer = server.accept()
    print(peer[0], accepted.getsockname()[0], client.send(b"x"), accepted.recv(1))


@case
def each_address_of_each_family_against_the_others():
    addresses = [("0.0.0.0", 0), ("127.0.0.1", 0), ("::", 0), ("::", 1), ("::1", 0), ("::ffff:127.0.0.1", 0)]

    def new(kind, host, is_only_ipv6=0):
        created = socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, kind)
        if ":" in host:
            created.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, is_only_ipv6)
        return created

    for host, is_only_ipv6 in addresses:
        server = new(socket.SOCK_STREAM, host, is_only_ipv6)
        server.bind((host, 0))
        server.listen()
        own, port = server.getsockname()[:2]
        for other, only in addresses:
            client = new(socket.SOCK_STREAM, other, only)
            conflict = attempt(new(socket.SOCK_STREAM, other, only).bind, (other, port))
            print(own, is_only_ipv6, other, only, conflict, attempt(client.connect, (other, port)) or server.accept()[1][0])
        server, client = new(socket.SOCK_DGRAM, host, is_only_ipv6), new(socket.SOCK_DGRAM, host)
        server.bind((host, 0))
        client.sendto(b"?", server.getsockname())
        server.sendto(b"!", server.recvfrom(1)[1])
        print(client.recvfrom(1)[1][0])


@case
def a_stop_interrupts_only_some_waits():
    space = ctypes.create_string_buffer(128)
    waits = {
        "epoll": lambda: raw(libc.epoll_wait, poller.fileno(), space, 1, -1),
        "poll": lambda: raw(libc.poll, ctypes.create_string_buffer(struct.pack("ihh", ours.fileno(), select.POLLIN, 0)), 1, -1),
        "read": lambda: raw(libc.read, ours.fileno(), space, 1),
        "read with a timeout": lambda: ours.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timespec(99)) or waits["read"](),
        "sigtimedwait": lambda: raw(libc.sigtimedwait, space, None, timespec(99)),
    }
    for name, wait in waits.items():
        (ours, theirs), poller = pair(), select.epoll()
        poller.register(ours, select.EPOLLIN)
        pid = child(lambda: print(name, wait(), flush=True))
        time.sleep(0.1)
        until(lambda: state(pid) == "S")
        os.kill(pid, signal.SIGSTOP)
        os.waitpid(pid, os.WUNTRACED)
        theirs.send(b"x")
        os.kill(pid, signal.SIGCONT)
        status(pid)


@case
def attributes_have_their_own_time():
    file = os.open("file", os.O_CREAT | os.O_WRONLY)
    for target in [file, "file"]:
        for change, *arguments in [(os.chmod, 0o600), (os.chown, os.getuid(), -1), (os.utime, (5, 5)), (os.utime, (4e9, 4e9)), (os.chmod, 0o644), (os.stat,)]:
            before = os.stat("file")
            time.sleep(0.03)
            change(target, *arguments)
            after = os.stat("file")
            print(after.st_ctime_ns > before.st_ctime_ns, after.st_mtime_ns == before.st_mtime_ns)


@case
def a_new_program_has_other_addresses():
    program = "import ctypes; print(id(object()), ctypes.CDLL(None).sbrk(0), ctypes.cast(ctypes.CDLL(None).read, ctypes.c_void_p).value)"
    starts = [subprocess.check_output([sys.executable, "-S", "-c", program]).split() for _ in range(6)]
    print([len(set(addresses)) > 1 for addresses in zip(*starts)])


@case
def a_limit_on_the_address_space():
    import resource
    print(resource.prlimit(0, resource.RLIMIT_AS, (64 << 20, -1)), resource.getrlimit(resource.RLIMIT_AS))
    print(len(mmap.mmap(-1, 1 << 20)), attempt(mmap.mmap, -1, 64 << 20))


@case
def the_owner_of_a_robust_mutex_executes_a_program():
    mutex, attributes = ctypes.byref(ctypes.c_char.from_buffer(mmap.mmap(-1, 4096))), ctypes.create_string_buffer(8)
    libc.pthread_mutexattr_setpshared(attributes, 1), libc.pthread_mutexattr_setrobust(attributes, 1)
    libc.pthread_mutex_init(mutex, attributes)
    reader, writer = os.pipe()

    def own():
        libc.pthread_mutex_lock(mutex)
        os.write(writer, b"x")
        time.sleep(0.05)
        os.execv("/bin/sleep", ["sleep", "99"])

    pid = child(own)
    os.read(reader, 1)
    print(errno.errorcode[libc.pthread_mutex_lock(mutex)], os.kill(pid, signal.SIGKILL), status(pid))


@case
def a_large_write_that_does_not_wait():
    for reader, writer in [os.pipe(), [end.detach() for end in pair()], [end.detach() for end in socket.socketpair()]]:
        os.set_blocking(writer, False)
        reading = later(lambda: print(digest_of(lambda size: os.read(reader, size))))
        rest = memoryview(BIG)
        while rest:
            select.select([], [writer], [])
            rest = rest[os.writev(writer, [rest[:1000], rest[1000:]]):]
        os.close(writer)
        reading.join()


@case
def sharing_a_port():
    first = socket.create_server(("127.0.0.1", 0), reuse_port=True)
    second = socket.create_server(first.getsockname(), reuse_port=True)
    print(attempt(socket.socket().bind, first.getsockname()))
    clients = [socket.create_connection(first.getsockname()) for _ in range(40)]
    until(lambda: len(select.select([first, second], [], [], 0)[0]) == 2)


@case
def a_closed_connection_holds_its_port():
    server = socket.socket()
    server.bind(("127.0.0.1", 0)), server.listen()
    address = server.getsockname()
    client = socket.create_connection(address)
    server.accept()[0].close(), server.close(), client.recv(1), client.close()
    print(attempt(socket.socket().bind, address))


@case
def states_of_a_connection():
    tcp_state = lambda end: end.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0]
    (client, server), listener = pair(), socket.create_server(("127.0.0.1", 0))
    print([tcp_state(end) for end in [client, server, listener, socket.socket()]])
    client.shutdown(socket.SHUT_WR)
    until(lambda: (tcp_state(client), tcp_state(server)) == (5, 8))


@case
def uptime_has_hundredths():
    uptime = lambda: float(open("/proc/uptime").read().split()[0])
    print(len({(time.sleep(0.02), uptime()) for _ in range(5)}))


@case
def a_timestamp_comes_from_the_clock():
    SO_TIMESTAMP = 29
    receiver = socket.socket(type=socket.SOCK_DGRAM)
    receiver.bind(("127.0.0.1", 0)), receiver.setsockopt(socket.SOL_SOCKET, SO_TIMESTAMP, 1)
    receiver.sendto(b"x", receiver.getsockname())
    print(abs(struct.unpack("qq", receiver.recvmsg(1, 99)[1][0][2])[0] - time.time()) < 60)


@case
def a_coarse_clock_stands_still_between_ticks():
    MONOTONIC_COARSE = 6
    readings = [time.clock_gettime_ns(MONOTONIC_COARSE) for _ in range(200)]
    print(len(set(readings)) < 100, time.clock_getres(MONOTONIC_COARSE) >= 0.001)


@case
def a_timer_belongs_to_its_open_file():
    timer = libc.timerfd_create(time.CLOCK_MONOTONIC, 0)
    copy = os.dup(timer)
    os.close(timer)
    print(status(child(lambda: libc.timerfd_settime(copy, 0, bytes(16) + struct.pack("qq", 0, 10**7), None))), os.read(copy, 8))


@case
def a_robust_mutex_tells_of_its_owners_death():
    memory, kind = mmap.mmap(-1, 64), ctypes.create_string_buffer(8)
    mutex = ctypes.byref(ctypes.c_char.from_buffer(memory))
    libc.pthread_mutexattr_setpshared(kind, 1), libc.pthread_mutexattr_setrobust(kind, 1), libc.pthread_mutex_init(mutex, kind)
    owner = child(lambda: libc.pthread_mutex_lock(mutex) or time.sleep(600))
    until(lambda: any(memory[:4]))
    later(os.kill, owner, signal.SIGKILL)
    print(errno.errorcode[libc.pthread_mutex_lock(mutex)], status(owner))


@case
def bad_descriptors():
    space = ctypes.create_string_buffer(256)
    for descriptor in [-1, -100, 999]:
        print([raw(function, descriptor, space, 1, space, space) for function in [libc.read, libc.write, libc.getsockopt, libc.ftruncate]])


if __name__ == "__main__":
    if sys.argv[1:]:
        CASES[sys.argv[1]]()
        signal.setitimer(signal.ITIMER_REAL, 0)
    else:
        print(*CASES)
