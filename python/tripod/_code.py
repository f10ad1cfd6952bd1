"""Describes the code that this process has loaded, so that `tripod work` notices a deploy."""

import os
import sys
import sysconfig
import zlib


def stamps() -> dict[str, str]:
    """For each module outside the standard library, a text that changes with its file."""
    standard = sysconfig.get_path("stdlib")
    found = {}
    for name, module in list(sys.modules.items()):
        try:
            # `getattr` would load a lazy module.
            path = object.__getattribute__(module, "__dict__")["__file__"]
            if "-packages" in path:
                status = os.stat(path)
                found[name] = f"{status.st_size} {status.st_mtime_ns}"
            elif not path.startswith(standard):
                # By its content, since some libraries write a module anew in each process.
                with open(path, "rb") as file:
                    found[name] = str(zlib.crc32(file.read()))
        except (AttributeError, KeyError, TypeError, OSError):
            continue
    return found
