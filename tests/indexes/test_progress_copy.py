"""A batch works on a copy of its index's progress, so that a batch that fails leaves no trace."""

from pynori.indexes.progress import CollectionProgress, IndexProgress


def test_a_copy_of_the_progress_shares_nothing() -> None:
    progress = IndexProgress({"users": CollectionProgress(1, 2, 3)}, {"orders": 4}, map_attempts=5)
    copy = progress.copied()
    assert copy == progress
    copy.of("Users").document_etag = 9
    copy.of("Others").document_etag = 9
    copy.references["orders"] = 9
    copy.map_attempts = 9
    assert progress == IndexProgress({"users": CollectionProgress(1, 2, 3)}, {"orders": 4}, map_attempts=5)
