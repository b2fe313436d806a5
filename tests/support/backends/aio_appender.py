"""A program for a machine. It appends blocks to a log by kernel AIO, which reports errors only in events.

    aio_appender.py DIRECTORY WAY

WAY is a key of `FLAGS`. After a failed write, the program prints the error and aborts.
"""

import ctypes
import itertools
import mmap
import os
import platform
import struct
import sys
import time

FLAGS = {
    "buffered": os.O_DSYNC,
    "direct": os.O_DSYNC | os.O_DIRECT,
}
BLOCK = 4096
BLOCKS = 2048
AIO_WRITE = 1


def main(directory: str, way: str) -> None:
    setup, submit, get_events = {"x86_64": (206, 209, 208), "aarch64": (0, 2, 4)}[platform.machine()]
    call = ctypes.CDLL(None).syscall
    context = ctypes.c_ulong()
    one = ctypes.c_long(1)
    assert call(setup, one, ctypes.byref(context)) == 0
    fd = os.open(f"{directory}/log", os.O_CREAT | os.O_WRONLY | FLAGS[way])
    os.posix_fallocate(fd, 0, BLOCKS * BLOCK)
    os.fsync(fd)
    block = mmap.mmap(-1, BLOCK)
    address = ctypes.addressof(ctypes.c_char.from_buffer(block))
    event = (ctypes.c_int64 * 4)()
    for number in itertools.count():
        block[:] = b"%08d" % number * (BLOCK // 8)
        offset = number % BLOCKS * BLOCK
        request = ctypes.c_char_p(struct.pack("=16xHhIQQq16x", AIO_WRITE, 0, fd, address, BLOCK, offset))
        assert call(submit, context, one, ctypes.byref(request)) == 1
        assert call(get_events, context, one, one, event, None) == 1
        print("written" if event[2] == BLOCK else os.strerror(-event[2]), flush=True)
        if event[2] != BLOCK:
            os.abort()
        time.sleep(0.02)


if __name__ == "__main__":
    main(*sys.argv[1:])
