"""The database connections of Django, if the program uses it."""

import logging
import sys


def close_old_connections() -> None:
    """Treats a task as Django treats a request, so that a broken connection does not outlast it."""
    database, configuration = sys.modules.get("django.db"), sys.modules.get("django.conf")
    try:
        if database and configuration and configuration.settings.configured:
            database.reset_queries()
            database.close_old_connections()
            # Async queries use the connections of this thread.
            if shared := sys.modules.get("asgiref.sync"):
                shared.SyncToAsync.single_thread_executor.submit(database.close_old_connections)
    except Exception:
        logging.getLogger("tripod").exception("cannot close the connections of Django")


def open_transactions() -> set[object]:
    """The `atomic` blocks that this thread is in."""
    database, configuration = sys.modules.get("django.db"), sys.modules.get("django.conf")
    if not (database and configuration and configuration.settings.configured):
        return set()
    return {block for connection in database.connections.all() for block in getattr(connection, "atomic_blocks", [])}
