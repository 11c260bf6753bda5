"""Words to their stems: the Snowball algorithms by name of language, with the stems of recent words remembered."""

from __future__ import annotations

import functools
import threading
from collections.abc import Callable

from pynori.errors import InvalidArgument
from pynori.letters import to_lower
from pynori.limits import STEMS_CACHED


@functools.cache
def languages() -> frozenset[str]:
    import snowballstemmer  # at first use, for it loads all its algorithms

    return frozenset(snowballstemmer.algorithms())


def __getattr__(name: str) -> frozenset[str]:
    if name == "LANGUAGES":
        return languages()
    raise AttributeError(f"module '{__name__}' has no attribute '{name}'")


@functools.cache
def stemmer(language: str) -> Callable[[str], str]:
    """The function that gives the stem of a lower-cased word. InvalidArgument for a language without one.

    Any thread may call the function. English is Porter's second algorithm; "porter" is the first one.
    """
    import snowballstemmer

    name = to_lower(language.strip())
    if name not in languages():
        raise InvalidArgument(
            f"there is no stemmer for '{language[:40]}'. Use one of {', '.join(sorted(languages()))}."
        )
    of_thread = threading.local()  # a stemmer keeps the word that it works on in itself

    def stem(word: str) -> str:
        if not hasattr(of_thread, "stemmer"):
            of_thread.stemmer = snowballstemmer.stemmer(name)
        stemmed: str = of_thread.stemmer.stemWord(word)
        return stemmed

    return functools.lru_cache(STEMS_CACHED)(stem)
