"""Adds up the numbers in the payloads of the queue `default`.

tripod work -- python3 worker.py             # within a memory budget
python3 worker.py [http://127.0.0.1:8747]    # without one
"""

import sys

import tripod

app = tripod.App(url=sys.argv[1:])


# A task that is added without a kind has the name of its queue.
@app.task(kind="default")
def work(payload: list[float]) -> float:
    return sum(payload)


if __name__ == "__main__":
    tripod.work(app)
