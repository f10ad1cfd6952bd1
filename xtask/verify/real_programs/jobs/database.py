"""database.py [FILE]: adds the checksum and the most frequent lines of the file to a database, or prints the database."""

import hashlib
import sqlite3
import sys
from collections import Counter
from pathlib import Path


def add(database: sqlite3.Connection, name: str) -> None:
    contents = Path(name).read_bytes()
    checksum = hashlib.sha3_512(contents).hexdigest()
    with database:
        database.execute("insert into facts values (?, ?, 0)", (name, checksum))
        text = contents.decode()
        lines = text.splitlines()
        database.executemany("insert into facts values (?, ?, ?)", [(name, *it) for it in Counter(lines).most_common(10)])


database = sqlite3.connect("all.db")
# A busy disk must not use up the five seconds for which the other writers wait.
database.execute("pragma synchronous = off")
database.execute("create table if not exists facts (file, text, count)")
if sys.argv[1:]:
    add(database, sys.argv[1])
else:
    print(*sorted(database.execute("select * from facts")), sep="\n")
