"""Starts a command under runc or gVisor, on the files of this machine, with the restrictions of an ordinary container."""

import json
import os
import pwd
import sys
from pathlib import Path
from typing import Any

# The calls that Docker's default profile refuses to a container with the default capabilities, as far as a program like
# Tripod or its C library might make them.
REFUSED_CALLS = [
    "bpf", "fanotify_init", "get_mempolicy", "io_uring_setup", "kcmp", "keyctl", "mbind", "mount", "move_pages",
    "perf_event_open", "pidfd_getfd", "process_madvise", "set_mempolicy", "setns", "umount2", "unshare", "userfaultfd",
]
ENOSYS = 38


def mounts(runtime: str, writable: list[str]) -> list[dict[str, Any]]:
    own = [("proc", "/proc", []), ("tmpfs", "/dev", ["mode=755"]), ("tmpfs", "/dev/shm", ["mode=1777"]), ("sysfs", "/sys", ["ro"])]
    if runtime == "runc":
        own.append(("cgroup", "/sys/fs/cgroup", ["ro"]))
    return [
        *({"type": kind, "source": kind, "destination": point, "options": options} for kind, point, options in own),
        *({"type": "bind", "source": it, "destination": it, "options": ["rbind", "rw"]} for it in writable),
    ]


def specification(runtime: str, group: str, limit_bytes: int, user: str, writable: list[str], command: list[str]) -> dict[str, Any]:
    """The command is process 1, without capabilities or a network, and with a read-only root."""
    user_id = int(user) if user.isdigit() else pwd.getpwnam(user).pw_uid
    refusals = [
        {"names": REFUSED_CALLS, "action": "SCMP_ACT_ERRNO"},
        {"names": ["clone3"], "action": "SCMP_ACT_ERRNO", "errnoRet": ENOSYS},
    ]
    return {
        "ociVersion": "1.0.2",
        "root": {"path": "root", "readonly": True},
        "mounts": mounts(runtime, writable),
        "process": {
            "args": command,
            "cwd": os.getcwd(),
            "env": ["PATH=/usr/bin:/bin"],
            "user": {"uid": user_id, "gid": user_id},
            "capabilities": {"bounding": []},
            "noNewPrivileges": True,
        },
        "linux": {
            "namespaces": [{"type": it} for it in ("pid", "mount", "ipc", "uts", "network")],
            "cgroupsPath": group,
            "resources": {"memory": {"limit": limit_bytes}},
            "seccomp": {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": refusals},
        },
    }


def main() -> None:
    """The arguments: runtime, a folder for its files, the name of a control group below this one,
    its limit, user, writable folders with colons, command.
    """
    runtime, bundle, group, limit, user, writable, *command = sys.argv[1:]
    folders = [it for it in writable.split(":") if it]
    Path(bundle, "config.json").write_text(json.dumps(specification(runtime, group, int(limit), user, folders, command)))
    options = ["--network", "none", "--file-access-mounts", "shared"] if runtime == "runsc" else []
    # runc keeps the container's control group, which has the count of kills.
    run = ["run", "--keep"] if runtime == "runc" else ["run"]
    Path(bundle, "root").mkdir()
    # The mount is gone with its namespace.
    with_root = ["unshare", "--mount", "sh", "-c", 'mount --rbind / "$0" && exec "$@"', f"{bundle}/root"]
    os.execvp("unshare", [*with_root, runtime, "--root", f"{bundle}/state", *options, *run, "--bundle", bundle, Path(bundle).name])


if __name__ == "__main__":
    main()
