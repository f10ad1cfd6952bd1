"""Works on the tasks of `tripod serve`: python3 worker.py [http://127.0.0.1:8747]

If the server needs a token, it is read from the environment variable TRIPOD_TOKEN."""

import http.client, json, os, signal, sys, threading, time, urllib.error, urllib.request
from typing import Any

URL = (sys.argv[1:] or ["http://127.0.0.1:8747"])[0] + "/v1/leases"
HEADERS = {"Content-Type": "application/json"}
if token := os.environ.get("TRIPOD_TOKEN"):
    HEADERS["Authorization"] = "Bearer " + token
LEASE_MS = 30_000  # How long a lease lasts without a heartbeat.
RESULT_BYTES_MAX = 1 << 20  # The server takes no more.
stopping, lost = False, None


class Cancelled(BaseException):
    """Raised in `work` when the task was cancelled or its lease was lost."""


class Refused(Exception):
    """The server has refused a request, for example with 409 because the lease was lost."""


def work(payload: Any) -> Any:
    """Replace this by your own work. Returns the result; after an exception, the task is retried."""
    return sum(payload)


def ask(verb: str, **body: Any) -> Any:
    """Repeats a request until the server responds, for example after a restart."""
    request = urllib.request.Request(URL + verb, json.dumps(body).encode(), HEADERS)
    while True:
        try:
            return json.load(urllib.request.urlopen(request, timeout=60))
        except urllib.error.HTTPError as error:
            if error.code < 500 and error.code != 408:
                is_ours = error.headers.get_content_type() == "application/problem+json"
                raise Refused(json.load(error)["detail"] if is_ours else error) from None
        except (OSError, http.client.HTTPException) as error:
            if stopping:  # The task is retried after its lease has expired.
                sys.exit(f"no server: {error}")
        time.sleep(1)


def tell(verb: str, claim: dict, **body: Any) -> str:
    """Returns the new state of the task, or prints why the server has refused."""
    try:
        return ask(verb, claims=[claim], **body)["answers"][0]["state"]
    except Refused as refusal:
        print(refusal, file=sys.stderr)
        return "refused"


def complete(claim: dict, result: Any) -> None:
    """Sends the result, or fails the attempt with the reason why it cannot be sent."""
    try:
        if (size := len(json.dumps(result, allow_nan=False))) > RESULT_BYTES_MAX:
            raise ValueError(f"it has {size} bytes, and the limit is {RESULT_BYTES_MAX}")
        ask("/complete", claims=[claim | {"result": result}])
    except Exception as error:
        tell("/fail", claim | {"error": f"cannot send the result: {error}"})


def renew(claim: dict, has_ended: threading.Event) -> None:
    global lost
    while not has_ended.wait(LEASE_MS / 3_000):
        if tell("/heartbeat", claim, duration_ms=LEASE_MS) != "running":
            lost = claim
            return signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)


def interrupt(*_: Any) -> None:
    if lost is claim and not has_ended.is_set():
        raise Cancelled


def stop(*_: Any) -> None:
    global stopping
    stopping = True


signal.signal(signal.SIGUSR1, interrupt)
signal.signal(signal.SIGTERM, stop)  # Stop after the current task or request.
while not stopping:
    try:
        leases = ask("", wait_ms=10_000, duration_ms=LEASE_MS)["leases"]
    except Refused as refusal:
        sys.exit(str(refusal))
    for lease in leases:
        claim, has_ended = {"task": lease["task"], "token": lease["token"]}, threading.Event()
        threading.Thread(target=renew, args=(claim, has_ended), daemon=True).start()
        try:
            try:
                result = work(lease["payload"])
            finally:
                has_ended.set()
        except Cancelled:  # After a release, the state of a cancelled task is `cancelled`.
            tell("/release", claim)
        except Exception as error:  # The server keeps 64 KiB of the text.
            tell("/fail", claim | {"error": repr(error)[:100_000]})
        else:
            complete(claim, result)
