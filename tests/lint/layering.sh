# Pure packages contain no I/O, threads, clocks or randomness, and each folder uses only earlier ones.
# shellcheck shell=bash
/usr/bin/env python3 tests/layering/check.py .
/usr/bin/env python3 -B -m tests.layering.order .
