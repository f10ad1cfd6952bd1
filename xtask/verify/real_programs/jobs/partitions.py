"""partitions.py [FILE]: loads the file, adds it to a dataset, rests and then grows. Without a file, it sums up the dataset."""

import importlib
import sys
import time
from pathlib import Path

sys.path.insert(0, "wheels")
pandas = importlib.import_module("pandas")


def add(name: str) -> None:
    numbers = list(Path(name).read_bytes())
    table = pandas.DataFrame({"file": name, "number": numbers})
    table["shard"] = table["number"] % 4
    samples = pandas.Series(table["number"].to_numpy().repeat(180))
    # Each call makes files with new names, so a second start would double the rows.
    table.to_parquet("dataset", partition_cols=["shard"], use_threads=False)
    # The largest jobs rest for five seconds, which is long enough for the next to start and write.
    time.sleep(len(numbers) / 12_000)
    pandas.concat([samples, samples], ignore_index=True).sum()


if sys.argv[1:]:
    add(sys.argv[1])
else:
    print(pandas.read_parquet("dataset").groupby("file")["number"].agg(["count", "sum"]))
