"""Reads an interval page by page."""

from collections import deque

from ._errors import Unavailable
from ._pool import Pool
from ._requests import PAGE, Get, integer
from ._results import KeyValue

# A request has either a limit or the size of a page. Up to this many pairs, the limit is cheaper.
_SMALL_LIMIT = 100


class AsyncRange:
    """An iterator over pairs in the order of their keys, all read at one revision.

    It raises `Compacted` if that revision is compacted before the last page has been read.
    """

    def __init__(
        self,
        pool: Pool,
        keys: tuple[bytes, bytes],
        limit: int | None,
        revision: int,
        keys_only: bool,
        serializable: bool,
    ) -> None:
        self._pool = pool
        self._key, self._end = keys
        self._left = 1 << 63 if limit is None else integer("limit", limit)
        self._revision = integer("revision", revision)
        self._keys_only, self._serializable = keys_only, serializable
        self._page: deque[KeyValue] = deque()

    @property
    def revision(self) -> int:
        """The revision of the pairs, which is known once the iteration has begun."""
        if not self._revision:
            raise RuntimeError("the range has no revision yet; iterate over it first")
        return self._revision

    def __aiter__(self) -> AsyncRange:
        return self

    async def __anext__(self) -> KeyValue:
        if not self._page and self._left:
            await self._read_page()
        if not self._page:
            raise StopAsyncIteration
        return self._page.popleft()

    async def _read_page(self) -> None:
        limit = self._left if self._left <= _SMALL_LIMIT else PAGE
        request = Get(
            self._key,
            self._end,
            limit=limit,
            revision=self._revision,
            keys_only=self._keys_only,
            serializable=self._serializable,
        )
        result = await self._pool.call(request)
        if result.more:
            if not result.pairs or result.pairs[-1].key < self._key:
                raise Unavailable("the server has sent a page that does not continue the range")
            self._key = result.pairs[-1].key + b"\0"
        self._revision = self._revision or result.revision
        self._page.extend(result.pairs[: self._left])
        self._left = self._left - len(self._page) if result.more else 0
