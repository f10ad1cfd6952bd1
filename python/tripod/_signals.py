"""The signal handlers of a worker."""

import contextlib
import os
import signal
import threading
from collections.abc import Callable, Iterator


@contextlib.contextmanager
def handling(number: int, handler: Callable[[], None]) -> Iterator[None]:
    """Does nothing outside the main thread."""
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    # Python keeps the functions for forks to its very end. They must not keep the program's objects from being finalized.
    handlers = [handler]
    before = signal.signal(number, lambda *_: [it() for it in handlers]) or signal.SIG_DFL
    own = signal.getsignal(number)

    def restore() -> None:
        if signal.getsignal(number) is own:
            signal.signal(number, before)

    # `multiprocessing` ends its processes with SIGTERM, and waits for them. The signal can come right after the fork.
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=restore)
        os.register_at_fork(
            before=lambda: signal.pthread_sigmask(signal.SIG_BLOCK, [number]),
            after_in_parent=lambda: signal.pthread_sigmask(signal.SIG_UNBLOCK, [number]),
            after_in_child=lambda: signal.pthread_sigmask(signal.SIG_UNBLOCK, [number]),
        )
    try:
        yield
    finally:
        restore()
        handlers.clear()


def ignore(number: int) -> None:
    """Lasts beyond `handling`. Does nothing outside the main thread."""
    if threading.current_thread() is threading.main_thread():
        signal.signal(number, signal.SIG_IGN)
