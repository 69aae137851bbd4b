"""A plugin for nbdkit: a disk with a volatile write cache.

`image=FILE` holds what is durable. Once `trigger=FILE` exists, the disk loses power instead of completing
the next flush. With `flushes=honour`, each cached block then has an even chance to reach the image. With
`flushes=ignore`, no block ever does, so the file system stays intact and only lacks the writes.
"""

import os
import random

import nbdkit

API_VERSION = 2
BLOCK_BYTES = 4096

settings = {}
cache = {}


def config(key, value):
    settings[key] = os.open(value, os.O_RDWR) if key == "image" else value


def open(_readonly):
    return settings["image"]


def get_size(image):
    return os.fstat(image).st_size


def can_fua(_image):
    return nbdkit.FUA_NATIVE


def pread(image, buffer, offset, _flags):
    data = b"".join(read_block(image, start) for start in blocks(offset, len(buffer)))
    buffer[:] = data[offset % BLOCK_BYTES :][: len(buffer)]


def pwrite(image, buffer, offset, flags):
    starts = blocks(offset, len(buffer))
    for start in starts:
        first = max(start, offset)
        end = min(start + BLOCK_BYTES, offset + len(buffer))
        cache[start] = bytearray(read_block(image, start))
        cache[start][first - start : end - start] = buffer[first - offset : end - offset]
    if flags & nbdkit.FLAG_FUA:
        write_back(image, starts)


def flush(image, _flags):
    if cache and os.path.exists(settings["trigger"]):
        lose_power(image)
    write_back(image, list(cache))


def lose_power(image):
    cached = len(cache)
    write_back(image, [start for start in cache if random.random() < 0.5])
    os.write(2, f"the disk has lost {len(cache)} of {cached} cached blocks\n".encode())
    os._exit(0)


def blocks(offset, length):
    return range(offset - offset % BLOCK_BYTES, offset + length, BLOCK_BYTES)


def read_block(image, start):
    return cache.get(start) or os.pread(image, BLOCK_BYTES, start)


def write_back(image, starts):
    if settings["flushes"] == "honour":
        for start in starts:
            os.pwrite(image, cache.pop(start), start)
