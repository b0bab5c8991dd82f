# Part of the example's server in `supervised.rs`: random calls on a mapped file, whose content is compared with a model.
import ctypes, errno, mmap, random, zlib

libc, choice, long = ctypes.CDLL(None), random.Random(len(lines)), ctypes.c_long
PUNCH_HOLE, LONGEST = 3, 8 * 4096


def open_mapped(name, length):
    fd = os.open(f"{os.path.dirname(path)}/{name}", os.O_RDWR | os.O_CREAT)
    if os.fstat(fd).st_size == 0:
        os.ftruncate(fd, length)
        os.sync()
    return fd, mmap.mmap(fd, 0)


(fd, memory), (_, counter) = open_mapped("mapped", LONGEST), open_mapped("counter", 8)
model, count = bytearray(os.pread(fd, LONGEST, 0)), len(lines)
print("found", zlib.crc32(model), flush=True)
assert int.from_bytes(counter, "big") >= count, "lost after msync"


def read_sparsely():
    """Reads the file as `cp` does."""
    found, end = bytearray(len(model)), 0
    try:
        while True:
            start = os.lseek(fd, end, os.SEEK_DATA)
            end = os.lseek(fd, start, os.SEEK_HOLE)
            found[start:end] = os.pread(fd, end - start, start)
    except OSError as error:
        assert error.errno == errno.ENXIO
    return found


def call():
    global memory
    start = choice.randrange(len(model))
    end = min(len(model), start + choice.choice([1, 100, 6000]))
    data = choice.randbytes(end - start)
    kind = choice.choice(["store"] * 8 + ["write back"] * 4 + ["write", "erase", "resize", "msync", "read", "copy"])
    if kind == "store":
        memory[start:end] = model[start:end] = data
    elif kind == "write back":
        # To the disk, this looks like a `sync` elsewhere on the machine. Without flags it does nothing.
        assert libc.sync_file_range(fd, long(0), long(0), WRITE_BACK_FLAGS) == 0
    elif kind == "write":
        model[start:end] = data[: os.pwrite(fd, data, start)]
    elif kind == "erase":
        assert libc.fallocate(fd, PUNCH_HOLE, long(start), long(end - start)) == 0
        model[start:end] = bytes(end - start)
    elif kind == "resize":
        length = choice.randrange(1, LONGEST)
        os.ftruncate(fd, length)
        memory, model[:] = mmap.mmap(fd, 0), model[:length].ljust(length, b"\0")
    elif kind == "msync":
        memory.flush(start - start % 4096, 1)
    elif kind == "read":
        assert os.pread(fd, end - start, start) == memory[start:end] == model[start:end]
    else:
        assert read_sparsely() == model


def use_mapped_files():
    global count
    try:
        for _ in range(20):
            call()
    except BaseException:
        sys.excepthook(*sys.exc_info())
        os._exit(1)
    count += 1
    counter[:] = count.to_bytes(8, "big")
    counter.flush()


