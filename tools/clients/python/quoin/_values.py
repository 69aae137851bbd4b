"""A map for one writer and any readers, in which several keys change at once, without a lock."""

from collections.abc import Sequence
from typing import Any

MISSING = object()
"""The value of a key that does not exist."""


class Values:
    """One dict, whose entry `None` holds the last update, and takes precedence over the others.

    An update replaces that entry in one step, and only then changes the keys. A lock would do the
    same, but readers would wait for each other, and a fork could leave it held.
    """

    def __init__(self) -> None:
        self._entries: dict[Any, Any] = {None: {}}

    def update(self, changes: dict[bytes, Any]) -> None:
        """Sets keys, and deletes those whose value is `MISSING`."""
        self._entries[None] = changes
        for key, value in changes.items():
            if value is MISSING:
                del self._entries[key]
            else:
                self._entries[key] = value

    def get(self, key: bytes) -> Any:
        """Returns a key's value, or `MISSING`."""
        while True:
            changes = self._entries[None]
            value = changes.get(key, self._entries.get(key, MISSING))
            if self._entries[None] is changes:
                return value

    def select(self, keys: Sequence[bytes]) -> dict[bytes, Any]:
        """Returns the values that `keys` had at one time; some may be `MISSING`."""
        changes = self._entries[None]
        values = {key: changes.get(key, self._entries.get(key, MISSING)) for key in keys}
        if self._entries[None] is changes:
            return values
        # Another attempt could be overtaken, too.
        values = self.copy()
        return {key: values.get(key, MISSING) for key in keys}

    def copy(self) -> dict[bytes, Any]:
        """Like `select`, for all keys."""
        # The copy of a dict is atomic.
        entries = self._entries.copy()
        entries.update(entries.pop(None))
        return entries
