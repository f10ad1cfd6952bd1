"""The main module of the processes that a Django task starts with `multiprocessing`.

Unless they are forks, they import the module of the task anew, and its models need the set-up.
"""

import importlib

if __name__ == "__mp_main__":
    importlib.import_module("django").setup()
