"""Holds chosen system calls of a process and its descendants, until a function has said whether they fail.

See seccomp_unotify(2). It needs Linux 5.19 on x86-64, and no privileges.
"""

import contextlib
import ctypes
import fcntl
import os
import select
import socket
import struct
import threading
from collections.abc import Callable, Iterable
from typing import NamedTuple

SYS_SECCOMP = 317
PR_SET_NO_NEW_PRIVS = 38
SET_MODE_FILTER = 1
NEW_LISTENER = 1 << 3
WAIT_KILLABLE_RECV = 1 << 5

BPF_LOAD_WORD = 0x20
BPF_JUMP_IF_EQUAL = 0x15
BPF_RETURN = 0x06
RET_ALLOW = 0x7FFF0000
RET_USER_NOTIF = 0x7FC00000

NOTIF_RECV = 0xC0502100
NOTIF_SEND = 0xC0182101
NOTIF_SET_FLAGS = 0x40082104
FLAG_CONTINUE = 1
SYNC_WAKE_UP = 1

INSTRUCTION = struct.Struct("HBBI")
NOTIFICATION = struct.Struct("QI4xi12x6Q")
RESPONSE = struct.Struct("Q8xiI")

LIBC = ctypes.CDLL(None, use_errno=True)


class Request(NamedTuple):
    """A system call that waits."""

    thread: int
    number: int
    arguments: list[int]


class Filter:
    """`decide` returns the error number for a call, or 0 to let it happen."""

    def __init__(self, numbers: Iterable[int], decide: Callable[[Request], int]) -> None:
        self._program = compile_filter(numbers)
        self._decide = decide
        self._parent_end, self._child_end = socket.socketpair()
        self._thread = threading.Thread(target=self._listen, daemon=True)
        self._thread.start()

    def enter(self) -> None:
        """Runs in the child, between fork and exec."""
        program = ctypes.create_string_buffer(self._program)
        header = struct.pack("HP", len(self._program) // INSTRUCTION.size, ctypes.addressof(program))
        LIBC.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
        listener = LIBC.syscall(SYS_SECCOMP, SET_MODE_FILTER, NEW_LISTENER | WAIT_KILLABLE_RECV, header)
        if listener < 0:
            raise OSError(ctypes.get_errno(), "seccomp")
        socket.send_fds(self._child_end, [b"listener"], [listener])

    def wait_until_unused(self, seconds: float) -> bool:
        """Whether the child and all its descendants have ended in time."""
        self._thread.join(seconds)
        return not self._thread.is_alive()

    def _listen(self) -> None:
        with self._parent_end, self._child_end:
            _, [listener], _, _ = socket.recv_fds(self._parent_end, 16, 1)
        # From Linux 6.6 on, the caller and this thread can hand the processor to each other.
        with contextlib.suppress(OSError):
            fcntl.ioctl(listener, NOTIF_SET_FLAGS, SYNC_WAKE_UP)
        events = select.poll()
        events.register(listener, select.POLLIN)
        while not any(event & select.POLLHUP for _, event in events.poll()):
            # A signal can withdraw a call at any time.
            with contextlib.suppress(FileNotFoundError, InterruptedError):
                self._answer(listener)
        os.close(listener)

    def _answer(self, listener: int) -> None:
        received = fcntl.ioctl(listener, NOTIF_RECV, bytes(NOTIFICATION.size))
        cookie, thread, number, *arguments = NOTIFICATION.unpack(received)
        error = self._decide(Request(thread, number, arguments))
        fcntl.ioctl(listener, NOTIF_SEND, RESPONSE.pack(cookie, -error, 0 if error else FLAG_CONTINUE))


def compile_filter(numbers: Iterable[int]) -> bytes:
    program = [(BPF_LOAD_WORD, 0, 0, 0)]
    for number in numbers:
        program += [(BPF_JUMP_IF_EQUAL, 0, 1, number), (BPF_RETURN, 0, 0, RET_USER_NOTIF)]
    program.append((BPF_RETURN, 0, 0, RET_ALLOW))
    return b"".join(INSTRUCTION.pack(*instruction) for instruction in program)
