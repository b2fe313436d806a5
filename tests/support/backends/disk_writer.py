"""A program for a machine. It writes the first block of a file in the way that each line of a pipe names."""

import ctypes
import mmap
import os
import platform
import struct
import sys
from pathlib import Path

FLAGS = {
    "buffered": 0,
    "fsync": 0,
    "fdatasync": 0,
    "msync": 0,
    "dsync": os.O_DSYNC,
    "direct": os.O_DIRECT,
    "direct-fsync": os.O_DIRECT,
    "direct-fdatasync": os.O_DIRECT,
    "direct-dsync": os.O_DIRECT | os.O_DSYNC,
    "aio-dsync": os.O_DIRECT | os.O_DSYNC,
    "aio-fdatasync": os.O_DIRECT,
}
BLOCK = 4096
AIO_WRITE, AIO_FDATASYNC = 1, 3


def aio(command: int, fd: int, address: int = 0, size: int = 0) -> None:
    """Submit one request by io_submit(2), and wait for its event."""
    setup, submit, get_events = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[platform.machine()]
    call, context, one = ctypes.CDLL(None).syscall, ctypes.c_ulong(), ctypes.c_long(1)
    request = ctypes.c_char_p(struct.pack("=16xHhIQQ24x", command, 0, fd, address, size))
    event = (ctypes.c_int64 * 4)()
    assert call(setup, one, ctypes.byref(context)) == 0
    assert call(submit, context, one, ctypes.byref(request)) == 1
    assert call(get_events, context, one, one, event, None) == 1
    assert event[2] == size


def write(way: str, fd: int, letter: str) -> None:
    block = mmap.mmap(fd if way == "msync" else -1, BLOCK)
    block[:] = letter.encode() * BLOCK
    if way == "msync":
        block.flush()
    elif way.startswith("aio"):
        aio(AIO_WRITE, fd, ctypes.addressof(ctypes.c_char.from_buffer(block)), BLOCK)
        if way == "aio-fdatasync":
            aio(AIO_FDATASYNC, fd)
    else:
        os.pwrite(fd, block, 0)
        if flush := {"fsync": os.fsync, "fdatasync": os.fdatasync}.get(way.removeprefix("direct-")):
            flush(fd)


def main() -> None:
    os.chdir(sys.argv[1])
    for name in ("log", "other"):
        Path(name).write_text("a" * BLOCK)
    for way in FLAGS:
        os.posix_fallocate(os.open(f"allocated-{way}", os.O_CREAT | os.O_RDWR), 0, BLOCK)
        os.ftruncate(os.open(f"sparse-{way}", os.O_CREAT | os.O_RDWR), BLOCK)
    ctypes.CDLL(None).syncfs(os.open(".", os.O_RDONLY))
    print("ready")
    for line in os.fdopen(os.open("/dev/shm/orders", os.O_RDWR)):
        way, name, letter = line.split()
        fd = os.open(name, os.O_RDWR | FLAGS[way])
        print("begun")
        try:
            write(way, fd, letter)
        except OSError as error:
            print(error.strerror)
        else:
            print("done")
        os.close(fd)


if __name__ == "__main__":
    main()
