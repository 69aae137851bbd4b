"""Distinguishes a forked child from its parent."""

import os

Process = tuple[int, int]

forks = 0
"""The number of calls of `os.fork` that have led to this process."""


def current_process() -> Process:
    """Returns a value that differs from that of each ancestor of this process."""
    # In a new pid namespace, a child can have its parent's pid. The count alone would miss a fork
    # by C code that does not run Python's hooks.
    return os.getpid(), forks


def _count_fork() -> None:
    global forks
    forks += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)
