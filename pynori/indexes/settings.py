"""Reads and checks the `Indexing.*` settings of an index definition and of a database.

Some settings decide what an index holds. Only the index's own definition can set them, in its Configuration. Others are
about the index's work; the database's settings may set them for all indexes, and the definition's win. A value that
cannot be obeyed is refused, and so is a name that RavenDB does not know. A setting for RavenDB's engine that
means nothing here is kept, and the statistics list it in `IgnoredSettings`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from pynori import limits
from pynori.errors import IndexNotCreated, InvalidArgument
from pynori.letters import to_lower

_CANDIDATES: Final = "indexing.corax.vectorsearch.defaultnumberofcandidatesforquerying"
_SIMILARITY: Final = "indexing.corax.vectorsearch.defaultminimumsimilarity"
_SUPERSEDED: Final = "indexing.timebeforedeletionofsupersededautoindexinsec"
# The integer settings for the work of an index, each with its minimum and maximum.
_NUMBERS: Final[dict[str, tuple[int, int]]] = {
    "indexing.mapbatchsize": (1, limits.INDEX_BATCH_DOCUMENTS_MAX),
    "indexing.maptimeoutinsec": (-1, 24 * 3_600),
    "indexing.throttling.timeintervalinms": (0, 3_600_000),
    "indexing.timetowaitbeforemarkingautoindexasidleinmin": (1, 525_600),
    "indexing.timetowaitbeforedeletingautoindexmarkedasidleinhrs": (1, 87_600),
    _SUPERSEDED: (0, 86_400),
    _CANDIDATES: (1, limits.VECTOR_CANDIDATES_MAX),
}
INCLUDE_SCORE: Final = "indexing.corax.includedocumentscore"
ARCHIVED_DEFAULT: Final = "indexing.static.archiveddataprocessingbehavior"  # for a definition that states none
# Settings that decide what an index holds.
MISSING_AS_NULL: Final = "indexing.indexmissingfieldsasnull"
EMPTY_ENTRIES: Final = "indexing.indexemptyentries"
ANALYZER: Final = "indexing.analyzers.default"
SEARCH_ANALYZER: Final = "indexing.analyzers.search.default"
EXACT_ANALYZER: Final = "indexing.analyzers.exact.default"
_CONTENT: Final = (MISSING_AS_NULL, EMPTY_ENTRIES, ANALYZER, SEARCH_ANALYZER, EXACT_ANALYZER)


class WorkSettings(msgspec.Struct, frozen=True):
    """The settings that control how an index is processed, as opposed to what it holds."""

    documents_max: int = limits.INDEX_BATCH_DOCUMENTS_MAX  # the most documents in one batch
    batch_time_ms: int | None = None  # the time after which a batch ends with what it has; None: no limit
    interval_ms: int = 0  # the least time between two batches, even while a query waits
    idle_ms: int = limits.INDEX_IDLE_MS  # an automatic index that is not queried for this long becomes idle
    idle_kept_ms: int = limits.INDEX_IDLE_KEPT_MS  # and is deleted after this much longer
    always_scores: bool = False  # results have a score also where the query ranks nothing
    # The defaults of a vector search: the minimum similarity and the number of candidates.
    vector_defaults: tuple[float, int] = (0.0, limits.VECTOR_CANDIDATES_DEFAULT)
    superseded_kept_ms: int = limits.INDEX_SUPERSEDED_KEPT_MS
    changed_bytes_max: int | None = None  # a batch stops reading when it has changed pages of this size; None: no limit
    # Beyond this many documents, a batch goes on only while a larger one is more efficient.
    documents_enough: int = limits.INDEX_BATCH_DOCUMENTS_ENOUGH


def work_settings(
    configuration: Mapping[str, str], database: Mapping[str, str | None], is_auto: bool = False
) -> WorkSettings:
    """Return the settings of a definition, or else those of its database. Invalid values are skipped."""
    numbers: dict[str, int] = {}
    for source in (database, configuration):
        for key, value in source.items():
            number = _whole_number(to_lower(key), value)
            if number is not None:
                numbers[to_lower(key)] = number
    timeout = numbers.get("indexing.maptimeoutinsec", -1)
    minutes = numbers.get("indexing.timetowaitbeforemarkingautoindexasidleinmin")
    hours = numbers.get("indexing.timetowaitbeforedeletingautoindexmarkedasidleinhrs")
    strings = {
        to_lower(key): to_lower(str(value).strip()) for key, value in (*database.items(), *configuration.items())
    }
    engine = strings.get(f"indexing.{'auto' if is_auto else 'static'}.searchenginetype")
    return WorkSettings(
        numbers.get("indexing.mapbatchsize", limits.INDEX_BATCH_DOCUMENTS_MAX),
        None if timeout < 0 else timeout * 1_000,
        numbers.get("indexing.throttling.timeintervalinms", 0),
        limits.INDEX_IDLE_MS if minutes is None else minutes * 60_000,
        limits.INDEX_IDLE_KEPT_MS if hours is None else hours * 3_600_000,
        engine == "lucene" or strings.get(INCLUDE_SCORE) == "true",
        (_share(strings.get(_SIMILARITY, "")) or 0.0, numbers.get(_CANDIDATES, limits.VECTOR_CANDIDATES_DEFAULT)),
        numbers[_SUPERSEDED] * 1_000 if _SUPERSEDED in numbers else limits.INDEX_SUPERSEDED_KEPT_MS,
    )


def _share(text: str) -> float | None:
    """Parse a fraction from 0 to 1, or return None."""
    return float(text) if text.replace(".", "", 1).isdecimal() and float(text) <= 1 else None


def _whole_number(key: str, value: object) -> int | None:
    """Parse the value of an integer setting. Return None if it is invalid or out of range, or the key is another."""
    bounds = _NUMBERS.get(key)
    text = str(value).strip()
    if bounds is None or not text.removeprefix("-").isdecimal() or len(text) > 12:
        return None
    return int(text) if bounds[0] <= int(text) <= bounds[1] else None


def check_database_settings(settings: Mapping[str, str | None]) -> None:
    """Refuse a database's value for an integer setting that is not an integer. Raises: InvalidArgument.

    An integer out of range is accepted here, and reported by `skipped_settings`.
    """
    for key, value in settings.items():
        if _is_unusable(key, value) and not str(value).strip().removeprefix("-").isdecimal():
            raise InvalidArgument(_why_unusable(key, value))


def skipped_settings(settings: Mapping[str, object]) -> list[str]:
    """A sentence for each setting of a database that `work_settings` cannot obey."""
    skipped = (_why_unusable(key, value) for key, value in settings.items() if _is_unusable(key, value))
    return [f"{why}; the default is used" for why in skipped]


def _is_unusable(key: str, value: object) -> bool:
    is_given = value is not None and bool(str(value).strip())
    return is_given and key.lower() in _NUMBERS and _whole_number(to_lower(key), value) is None


def _why_unusable(key: str, value: object) -> str:
    least, most = _NUMBERS[key.lower()]
    return f"the setting '{key}' must be an integer from {least} to {most}, got '{str(value)[:40]}'"


def check_configuration(index: str, configuration: Mapping[str, str]) -> None:
    """Refuse values that cannot be obeyed. Raises: InvalidArgument.

    This runs on every definition, also on stored ones, so it tolerates three settings for which those may hold any
    value. `check_names` is the stricter check for a new definition.
    """
    for key, value in configuration.items():
        if key.lower() not in (_CANDIDATES, _SIMILARITY, _SUPERSEDED):
            _check_value(index, key, value)


def _check_value(index: str, key: str, value: str) -> None:
    if _is_unusable(key, value):
        raise InvalidArgument(f"Index '{index}': {_why_unusable(key, value)}")
    if key.lower() not in _WORDS:
        return
    is_valid, expected = _WORDS[key.lower()]
    if not is_valid(to_lower(value.strip())):
        raise InvalidArgument(f"Index '{index}': the setting '{key}' must be {expected}, got '{value[:40]}'")


def check_names(index: str, configuration: Mapping[str, str]) -> None:
    """Check a new definition: refuse unknown names and any invalid value. Raises: IndexNotCreated, InvalidArgument."""
    for key, value in configuration.items():
        _check_value(index, key, value)
        if key.lower() not in SETTING_NAMES:
            import difflib

            close_names = difflib.get_close_matches(to_lower(key), SETTING_NAMES, 1, 0.8)
            hint = f"; did you mean {SETTING_NAMES[close_names[0]]}" if close_names else ""
            raise IndexNotCreated(
                f"Could not create index '{index}' because the configuration option key '{key[:100]}' is not "
                f"recognized{hint}"
            )


def passed_over(configuration: Mapping[str, str]) -> list[str]:
    """Return the names of a definition's settings that Pynori ignores."""
    obeyed = (*_NUMBERS, *_CONTENT, *_WORDS, INCLUDE_SCORE, ARCHIVED_DEFAULT)
    return sorted(key for key in configuration if to_lower(key) not in obeyed)


def _is_switch(value: str) -> bool:
    return value in ("true", "false", "")


def _is_keyword(value: str) -> bool:
    return value in ("", "keywordanalyzer") or value.split(",")[0].endswith(".keywordanalyzer")


# For each setting that is not an integer, a test of its value and a description of what is allowed.
_WORDS: Final[dict[str, tuple[Callable[[str], bool], str]]] = {
    MISSING_AS_NULL: (_is_switch, "true or false"),
    EMPTY_ENTRIES: (_is_switch, "true or false"),
    _SIMILARITY: (lambda value: not value or _share(value) is not None, "a number from 0 to 1, such as 0.75"),
    EXACT_ANALYZER: (_is_keyword, "KeywordAnalyzer: exact fields hold whole strings"),
    # Either engine of RavenDB is accepted, since queries mean the same with both.
    "indexing.static.searchenginetype": (lambda value: value in ("lucene", "corax", "none", ""), "Corax or Lucene"),
    "indexing.auto.searchenginetype": (lambda value: value in ("lucene", "corax", "none", ""), "Corax or Lucene"),
}


# The settings that RavenDB knows, whatever they mean here; each name follows "Indexing.".
_NAMES: Final = """
    AllowStringCompilation Analyzers.Default Analyzers.Exact.Default Analyzers.NGram.MaxGram Analyzers.NGram.MinGram
    Analyzers.Search.Default Auto.ArchivedDataProcessingBehavior Auto.DeploymentMode Auto.SearchEngineType
    Corax.DocumentsLimitForCompressionDictionaryCreation Corax.IncludeDocumentScore Corax.IncludeSpatialDistance
    Corax.MaxAllocationsAtDictionaryTrainingInMb Corax.MaxMemoizationSizeInMb Corax.Static.ComplexFieldIndexingBehavior
    Corax.UnmanagedAllocationsBatchSizeLimitInMb Corax.VectorSearch.CacheSizeInMb
    Corax.VectorSearch.DefaultMinimumSimilarity Corax.VectorSearch.DefaultNumberOfCandidatesForIndexing
    Corax.VectorSearch.DefaultNumberOfCandidatesForQuerying Corax.VectorSearch.DefaultNumberOfEdges
    Corax.VectorSearch.MaximumConcurrentBatchesForHnswAcceleration Corax.VectorSearch.OrderByScoreAutomatically
    Corax.VectorSearch.VectorSearchScanningThreshold Disable DisableQueryOptimizerGeneratedIndexes
    ElapsedSinceQueriedPersistIntervalInMin Encrypted.TransactionSizeLimitInMb ErrorIndexStartupBehavior
    History.NumberOfRevisions IndexEmptyEntries IndexMissingFieldsAsNull IndexStartupBehavior
    LargeSegmentSizeToMergeInMb Lucene.Analyzers.NGram.MaxGram Lucene.Analyzers.NGram.MinGram Lucene.IndexInputType
    Lucene.LargeSegmentSizeToMergeInMb Lucene.MaxTimeForMergesToKeepRunningInSec Lucene.MaximumSizePerSegmentInMb
    Lucene.MergeFactor Lucene.NumberOfLargeSegmentsToMergeInSingleBatch Lucene.ReaderTermsIndexDivisor
    Lucene.UseCompoundFileInMerging ManagedAllocationsBatchSizeLimitInMb MapBatchSize MapTimeoutAfterEtagReachedInMin
    MapTimeoutInSec MaxStepsForScript MaxTimeForDocumentTransactionToRemainOpenInSec MaxTimeForMergesToKeepRunningInSec
    MaxTimeToWaitAfterFlushAndSyncWhenReplacingSideBySideIndexInSec MaximumSizePerSegmentInMb MergeFactor
    Metrics.Enabled MinNumberOfMapAttemptsAfterWhichBatchWillBeCanceledIfRunningLowOnMemory
    MinimumTotalSizeOfJournalsToRunFlushAndSyncWhenReplacingSideBySideIndexInMb
    NumberOfConcurrentStoppedBatchesIfRunningLowOnMemory NumberOfLargeSegmentsToMergeInSingleBatch
    OrderByScoreAutomaticallyWhenBoostingIsInvolved OrderByTicksAutomaticallyWhenDatesAreInvolved
    QueryClauseCache.Disabled QueryClauseCache.RepeatedQueriesTimeFrameInSec Querying.Corax.NullFirst
    Querying.Corax.NullsSortMode Querying.UseSearchAnalyzerForDynamicFieldsIfNotSetExplicitlyInSearchQuery ResetMode
    RunInMemory ScratchSpaceLimitInMb SkipDatabaseIdValidationOnIndexOpening Static.ArchivedDataProcessingBehavior
    Static.DeploymentMode Static.RequireAdminToDeployJavaScriptIndexes Static.SearchEngineType TempPath
    Throttling.TimeIntervalInMs TimeBeforeDeletionOfSupersededAutoIndexInSec
    TimeSinceLastQueryAfterWhichDeepCleanupCanBeExecutedInMin TimeToWaitBeforeDeletingAutoIndexMarkedAsIdleInHrs
    TimeToWaitBeforeMarkingAutoIndexAsIdleInMin TransactionSizeLimitInMb UseCompoundFileInMerging
"""
SETTING_NAMES: Final = {f"indexing.{to_lower(name)}": f"Indexing.{name}" for name in _NAMES.split()}
