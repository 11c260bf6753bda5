"""The time: the clock that all modules ask, whether it can be trusted, and durations as clients write them."""
