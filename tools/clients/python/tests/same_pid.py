"""Forks a child that has its parent's pid. Run `same_pid.py ENDPOINT` as process 1."""

import ctypes
import os
import sys

import quoin

CLONE_NEWPID = 0x20000000

writer = quoin.Client(sys.argv[1], timeout=60, silence_timeout=60)
idle = quoin.Client(sys.argv[1], timeout=60, silence_timeout=60)
writer.put("a", "")
idle.put("b", "")
parent = os.getpid()
assert ctypes.CDLL(None).unshare(CLONE_NEWPID) == 0
if (child := os.fork()) == 0:
    assert os.getpid() == parent
    writer.put("c", "")
    idle.close()
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
writer.put("d", "")
idle.put("e", "")
