"""median.py FILE: loads an array with one read, and prints its median."""

import sys

import numpy

print("median", flush=True)
print(numpy.median(numpy.load(sys.argv[1]), overwrite_input=True))
