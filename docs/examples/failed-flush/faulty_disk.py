"""An ext4 file system with default mount options, on a disk that fails exactly one write and can lose power.

The disk is a loop device on a file that FUSE serves from memory. This needs Linux, root, libfuse 3 and the Python
package mfusepy. All mounts, ports and processes are in private namespaces, which end with the program.
"""

import atexit
import ctypes
import errno
import mmap
import multiprocessing
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import mfusepy

MARKER = "FAIL-THIS-WRITE."
"""The first write to the disk that contains this text fails with EIO."""

SIZE_BYTES = 512 << 20
CLONE_NEWNS = 0x20000


def isolate():
    """Restart the program in new namespaces, and change to an empty directory in memory."""
    directory = os.environ.get("FAULTY_DISK_DIRECTORY")
    if directory and os.getpid() == 1:  # the variable alone does not show that the namespaces are new
        run("mount", "-t", "tmpfs", "-o", "mode=700", "tmpfs", directory)
        if " /dev devtmpfs " not in Path("/proc/mounts").read_text():
            run("mount", "-t", "devtmpfs", "devtmpfs", "/dev")  # a container's /dev lacks new loop devices
        run("ip", "link", "set", "lo", "up")
        os.chdir(directory)
        return
    if os.geteuid() != 0:
        sys.exit("Run this program as root, because it mounts a loop device.")
    unshare = ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child"]
    with tempfile.TemporaryDirectory() as directory:
        os.environ["FAULTY_DISK_DIRECTORY"] = directory
        sys.exit(subprocess.call([*unshare, sys.executable, *sys.argv]))


class Disk:
    """The file system, mounted on the directory `data`. Call `isolate` first."""

    def __init__(self):
        Path("fuse").mkdir()
        Path("data").mkdir()
        self._image = Image()
        server = multiprocessing.get_context("fork").Process(target=self._image.serve, daemon=True)
        server.start()
        atexit.register(server.kill)
        while not Path("fuse").is_mount():
            if not server.is_alive():
                sys.exit("The FUSE server did not start.")
            time.sleep(0.05)
        # If the server were the last process to see the ext4 mount, its exit would wait for its own reply.
        if ctypes.CDLL(None).unshare(CLONE_NEWNS) != 0:
            sys.exit("Cannot create a mount namespace.")
        run("mkfs.ext4", "-q", "-b", "4096", "fuse/image")
        run("mount", "-o", "loop", "fuse/image", "data")

    def reboot(self):
        """Unmount the file system and mount it again, which empties its page cache."""
        run("umount", "data")
        self._image.powered.value = True
        run("mount", "-o", "loop", "fuse/image", "data")

    def cut_power(self):
        """Reboot without writing anything more. The disk keeps every write that it has completed."""
        self._image.powered.value = False
        self.reboot()

    def close(self):
        """Unmount the file system, and print the number of failed writes."""
        run("umount", "data")
        print(f"Failed disk writes: {self._image.failures.value}")


class Image(mfusepy.Operations):
    """The content of the disk, as the file `fuse/image`."""

    use_ns = True

    def __init__(self):
        self.powered = multiprocessing.RawValue(ctypes.c_bool, 1)
        self.failures = multiprocessing.RawValue(ctypes.c_int, 0)
        self._content = mmap.mmap(-1, SIZE_BYTES)

    def serve(self):
        mfusepy.FUSE(self, "fuse", foreground=True, nothreads=True, raw_fi=True)

    def getattr(self, path, file=None):
        return {"st_mode": 0o40700 if path == "/" else 0o100600, "st_size": SIZE_BYTES, "st_nlink": 1}

    def open(self, path, file):
        file.direct_io = True  # the disk has no cache
        return 0

    def read(self, path, size, offset, file):
        return self._content[offset : offset + size]

    def write(self, path, data, offset, file):
        if not self.failures.value and MARKER.encode() in data:
            self.failures.value += 1
            raise mfusepy.FuseOSError(errno.EIO)
        if self.powered.value:
            self._content[offset : offset + len(data)] = data
        return len(data)


def run(*argv):
    subprocess.run(argv, check=True)
