"""The pauses of a `Backoff`."""

from pynori.runtime.time.backoff import Backoff


def test_pauses_grow_to_the_longest_and_begin_again_after_a_reset() -> None:
    backoff = Backoff(10, 50)
    assert backoff.last_ms == 0
    assert [backoff.next_ms() for _ in range(5)] == [10, 20, 40, 50, 50]
    backoff.reset()
    assert backoff.next_ms() == backoff.last_ms == 10
    backoff.reset(last_ms=15)
    assert backoff.next_ms() == 30


def test_even_the_first_pause_is_at_most_the_longest() -> None:
    assert Backoff(10, 3).next_ms() == Backoff(10, 3).nth_ms(1) == 3


def test_a_pause_can_be_computed_from_any_number_of_failures() -> None:
    backoff = Backoff(16, 100, factor=1.5)
    assert [backoff.nth_ms(number) for number in range(1, 8)] == [backoff.next_ms() for _ in range(7)]
    assert backoff.nth_ms(10**9) == 100
