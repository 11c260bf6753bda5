"""Random actions of both ends of a connection lose and change no byte, with and without TLS and threads."""

import pytest
import uvloop

from tests.net.scripts import greet, play, random_script

SCRIPTS_OF_EACH_KIND = 25
WHOLE_SCRIPTS_OF_EACH_KIND = 8
every_kind = pytest.mark.parametrize("kind", range(9))


def script_of(kind, seed):
    print("seed", seed)
    return bytes([kind]) + random_script(f"{kind}/{seed}")[1:]


@every_kind
def test_each_end_hears_all_that_the_other_has_written(kind):
    for seed in range(WHOLE_SCRIPTS_OF_EACH_KIND):
        game = uvloop.run(play(script_of(kind, seed), may_end_early=False))
        assert game.by_client and game.by_server
        assert game.server.heard == game.by_client
        assert game.client.heard == game.by_server


@every_kind
def test_a_connection_that_ends_at_any_point_changes_no_byte(kind):
    """How much each end hears depends on the timing of the threads."""
    for seed in range(SCRIPTS_OF_EACH_KIND):
        game = uvloop.run(play(script_of(kind, seed)))
        assert game.server.is_lost
        assert game.by_server.startswith(game.client.heard)


def test_random_bytes_in_the_place_of_a_handshake_get_no_protocol():
    for seed in range(100):
        print("seed", seed)
        uvloop.run(greet(random_script(seed)))
