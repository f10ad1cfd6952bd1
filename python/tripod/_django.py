"""Treats a task as Django treats a request, so that a broken connection to the database does not outlast it."""

import logging
import sys


def close_old_connections() -> None:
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
