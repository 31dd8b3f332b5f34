"""Split items into batches."""

from collections.abc import Callable, Iterable, Iterator


def batched_by_bytes[T](
    items: Iterable[T], size: int, max_bytes: int, bytes_of: Callable[[T], int]
) -> Iterator[list[T]]:
    """Split items lazily into groups of at most `size` items and `max_bytes`. A larger item is a group of its own."""
    batch: list[T] = []
    batch_bytes = 0
    for item in items:
        item_bytes = bytes_of(item)
        if batch and (len(batch) == size or batch_bytes + item_bytes > max_bytes):
            yield batch
            batch, batch_bytes = [], 0
        batch.append(item)
        batch_bytes += item_bytes
    if batch:
        yield batch
