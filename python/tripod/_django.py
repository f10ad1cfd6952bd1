"""The set-up and the database connections of Django, if the program uses it."""

import asyncio
import contextlib
import functools
import importlib
import importlib.util
import logging
import os
import sys
from collections.abc import Callable
from concurrent.futures import Executor, wait
from types import ModuleType
from typing import Any

from ._errors import Error

# PQTRANS_INTRANS and PQTRANS_INERROR.
_OPEN_IN_LIBPQ = (2, 3)
_BLOCKING_SECONDS = 30


def import_module(name: str) -> ModuleType:
    """Imports a module of tasks. If `DJANGO_SETTINGS_MODULE` is set and the module has not set Django up, this does."""
    try:
        module = importlib.import_module(name)
    except Exception as error:
        if type(error).__name__ != "AppRegistryNotReady":
            raise
        _set_up()
        return importlib.import_module(name)
    if "DJANGO_SETTINGS_MODULE" in os.environ and importlib.util.find_spec("django"):
        try:
            if not importlib.import_module("django.apps").apps.ready:
                _set_up()
        except Exception:
            # The variable may be meant for another program.
            logging.getLogger("tripod").exception("cannot set Django up")
    return module


def _set_up() -> None:
    importlib.import_module("django").setup()
    # A process of `multiprocessing` that is no fork first runs the module that this names.
    sys.modules["__main__"].__spec__ = importlib.util.find_spec(f"{__package__}._django_main")


def close_old_connections() -> None:
    """Treats a task as Django treats a request, so that a broken connection does not outlast it."""
    if not (database := sys.modules.get("django.db")):
        return
    try:
        if (configuration := sys.modules.get("django.conf")) and configuration.settings.configured:
            database.reset_queries()
            _close_unfit(database)
            # Async queries use the connections of this thread.
            if shared := sys.modules.get("asgiref.sync"):
                shared.SyncToAsync.single_thread_executor.submit(_close_unfit, database)
    except Exception:
        logging.getLogger("tripod").exception("cannot close the connections of Django")


def close_all_connections() -> None:
    """Closes the connections to databases and caches that the imports have opened."""
    configuration = sys.modules.get("django.conf")
    if configuration and configuration.settings.configured:
        if database := sys.modules.get("django.db"):
            database.connections.close_all()
            for connection in database.connections.all():
                if hasattr(connection, "close_pool"):
                    connection.close_pool()
        if cache := sys.modules.get("django.core.cache"):
            cache.close_caches()


def _close_unfit(database: ModuleType) -> None:
    for connection in database.connections.all():
        is_open = connection.in_atomic_block or _is_in_transaction(connection.connection)
        if is_open:
            logging.getLogger("tripod").warning("rolling back a transaction that a task has left open")
        # The writes of later tasks would join an open transaction, and never be committed.
        if is_open is not False:
            connection.close()
        # Django would refuse all further queries.
        if connection.in_atomic_block:
            del database.connections[connection.alias]
    database.close_old_connections()


def _is_in_transaction(driver: Any) -> bool | None:
    """Asks a connection of psycopg or SQLite; `None` if the driver does not tell."""
    with contextlib.suppress(Exception):
        if hasattr(driver, "in_transaction"):
            return bool(driver.in_transaction)
        return driver is not None and driver.info.transaction_status in _OPEN_IN_LIBPQ
    return None


def active_locale() -> Callable[[], None] | None:
    """Returns a function that makes the present time zone and language of Django the active ones again."""
    modules = [sys.modules.get(f"django.utils.{name}") for name in ("timezone", "translation")]
    configuration = sys.modules.get("django.conf")
    if not (configuration and configuration.settings.configured and modules[0] and modules[1]):
        return None
    zones, languages = modules[0], modules[1]
    zone, language = zones.get_current_timezone(), languages.get_language()

    def restore() -> None:
        if zones.get_current_timezone() != zone:
            zones.activate(zone)
        if languages.get_language() != language:
            languages.activate(language) if language else languages.deactivate_all()

    return restore


def open_transactions() -> set[object]:
    """The `atomic` blocks that this thread is in."""
    if "django.db" not in sys.modules:
        return set()
    return {block for connection in _connections() for block in getattr(connection, "atomic_blocks", [])}


class Caller:
    """The code that adds a task, and the transactions that it is in.

    Django's connections belong to threads, and hide from coroutines. But a coroutine is also within the
    `atomic` blocks around its `asyncio.run`, and around the `async_to_sync` that waits in another thread.
    """

    def __init__(self) -> None:
        self._connections = _connections()
        self.has_databases = bool(self._connections)
        self._waiting_thread: Executor | None = None
        if self.has_databases and (loop := asyncio._get_running_loop()):
            asyncio._set_running_loop(None)
            try:
                self._connections = list(dict.fromkeys(self._connections + _connections()))
            finally:
                asyncio._set_running_loop(loop)
            bridge = importlib.import_module("asgiref.sync").AsyncToSync
            self._waiting_thread = getattr(bridge.executors, "current", None) or bridge.loop_thread_executors.get(loop)

    def defer(self, action: Callable[[], None]) -> bool:
        """Has `action` called once all transactions have committed, and never if one rolls back. False without any."""
        if not self._waiting_thread:
            return _after_commits(self._connections, action)
        try:
            answer = self._waiting_thread.submit(lambda: _after_commits(self._connections + _connections(), action))
        except RuntimeError:
            # The coroutine has outlived that `async_to_sync`.
            return _after_commits(self._connections, action)
        # That thread may be waiting for the event loop that a plain `add` blocks.
        if asyncio._get_running_loop() and wait([answer], _BLOCKING_SECONDS).not_done and answer.cancel():
            raise Error("cannot ask the busy thread of async_to_sync for its transaction; use add_async in a coroutine")
        return answer.result()


def _is_uncommitted(connection: Any) -> bool:
    """A `TestCase` never commits its own transaction."""
    if connection.in_atomic_block:
        return not any(getattr(block, "_from_testcase", False) for block in getattr(connection, "atomic_blocks", []))
    if connection.connection and not connection.autocommit and _is_in_transaction(connection.connection) is not False:
        raise Error("without autocommit, Django does not tell of a commit; commit first, and add with on_commit=False")
    return False


def _after_commits(connections: list[Any], action: Callable[[], None]) -> bool:
    left = set(filter(_is_uncommitted, connections))

    def on_commit(connection: Any) -> None:
        left.remove(connection)
        if not left:
            action()

    for connection in (uncommitted := list(left)):
        connection.on_commit(functools.partial(on_commit, connection))
    return bool(uncommitted)


def _connections() -> list[Any]:
    database, configuration = sys.modules.get("django.db"), sys.modules.get("django.conf")
    return list(database.connections.all()) if database and configuration and configuration.settings.configured else []
