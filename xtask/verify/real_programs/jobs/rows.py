"""rows.py FILE: prints the file with one call. Unbuffered, Python does not write the rest if that call is cut short."""

import sys
from pathlib import Path

print(Path(sys.argv[1]).read_text(), end="")
