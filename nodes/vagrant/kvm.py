"""Tests whether this host's KVM is usable. Being able to open `/dev/kvm` does not prove that.

A host that is itself a virtual machine may offer KVM without hardware support. Guests start there, but their
kernels run a thousand times too slowly. So a guest of 512 bytes runs twice, emulated and with KVM. KVM is usable
if it is faster.
"""

import functools
import os
import struct
import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from harness.scratch import Scratch
from nodes.linux.programs import find, last_line

QEMU = "qemu-system-x86_64"
DEVICE = Path("/dev/kvm")

_ROUNDS = 1 << 28
"""This many iterations take an emulator a second, and a real processor a tenth of that."""
_EXITS = 4096
"""How often the guest exits to the host. That takes 0.2 s, even with nested virtualization."""
_DONE = 0x10
_EMULATION_LIMIT_S = 120.0
_LEAST_LIMIT_S = 2.0
"""The least time that KVM gets. A busy host may need that long to start a program."""


class GuestRun(NamedTuple):
    """How long the guest ran, and why it failed, if it did."""

    seconds: float
    failure: str = ""


class Kvm(NamedTuple):
    """Whether KVM is usable, with a one-line explanation."""

    usable: bool
    why: str


@functools.cache
def probe() -> Kvm:
    """Run the test, which takes 1 to 3 s, once. Raises MissingError without QEMU."""
    if not os.access(DEVICE, os.R_OK | os.W_OK):
        return verdict(accessible=False)
    qemu = find(QEMU)
    with Scratch() as folder:
        image = folder / "guest"
        image.write_bytes(boot_sector(rounds=_ROUNDS, exits=_EXITS))
        emulated = _run(qemu, image, "tcg", limit_s=_EMULATION_LIMIT_S)
        limit_s = max(_LEAST_LIMIT_S, emulated.seconds)
        return verdict(accessible=True, emulated=emulated, native=_run(qemu, image, "kvm", limit_s=limit_s))


def verdict(*, accessible: bool, emulated: GuestRun | None = None, native: GuestRun | None = None) -> Kvm:
    """Judge the two runs. They are required if the device is `accessible`."""
    if not accessible:
        problem = "can't be opened by this user" if DEVICE.exists() else "does not exist"
        return Kvm(False, f"{DEVICE} {problem}: processors are emulated")
    assert emulated is not None and native is not None, "a device that can be opened is tried"
    if native.failure:
        return Kvm(False, f"{DEVICE} can be opened, but {native.failure}: processors are emulated")
    if not emulated.failure and native.seconds > max(_LEAST_LIMIT_S, emulated.seconds):
        slower = (
            f"a guest is slower with it ({native.seconds:.1f} s) than emulated ({emulated.seconds:.1f} s)"
        )
        return Kvm(False, f"{DEVICE} can be opened, but {slower}: processors are emulated")
    return Kvm(True, f"{DEVICE} is usable: a guest took {native.seconds:.1f} s with it")


def boot_sector(*, rounds: int, exits: int) -> bytes:
    """Return a real-mode boot sector that loops `rounds` times, exits to the host `exits` times, and ends QEMU."""
    assert 0 < rounds < 1 << 32 and 0 < exits < 1 << 32, "both are counted in a register, down to zero"
    load_ecx, count_down = b"\x66\xb9", b"\x66\x49"  # mov ecx, …; dec ecx
    code = b"".join(
        [
            b"\xfa",  # cli: disable interrupts
            load_ecx + struct.pack("<I", rounds),
            count_down + b"\x75\xfc",  # jnz back to dec
            load_ecx + struct.pack("<I", exits),
            b"\xe6\x80" + count_down + b"\x75\xfa",  # out 0x80, al: a port that nothing listens on
            bytes([0xB0, _DONE]) + b"\xe6\xf4",  # mov al, …; out 0xf4, al: the device that ends QEMU
            b"\xf4",  # hlt
        ]
    )
    return code.ljust(510, b"\0") + b"\x55\xaa"


def _run(qemu: str, image: Path, accelerator: str, *, limit_s: float) -> GuestRun:
    argv = [qemu, "-nodefaults", "-no-user-config", "-display", "none", "-no-reboot", "-m", "16"]
    argv += ["-accel", accelerator, "-drive", f"file={image},format=raw,if=ide"]
    argv += ["-device", "isa-debug-exit,iobase=0xf4,iosize=4"]
    begun = time.monotonic()
    try:
        done = subprocess.run(
            argv, capture_output=True, check=False, timeout=limit_s, stdin=subprocess.DEVNULL
        )
    except subprocess.TimeoutExpired:
        return GuestRun(limit_s, f"a guest of 512 bytes did not end within {limit_s:.1f} s")
    seconds = time.monotonic() - begun
    if done.returncode != _DONE << 1 | 1:  # how isa-debug-exit encodes the byte
        return GuestRun(seconds, f"QEMU failed ({last_line(done.stderr) or f'status {done.returncode}'})")
    return GuestRun(seconds)
