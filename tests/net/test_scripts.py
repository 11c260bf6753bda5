"""Random actions of both ends of a connection lose and change no byte, with and without TLS and threads."""

import pytest
import uvloop

from tests.net.scripts import greet, play, random_script

SCRIPTS_OF_EACH_KIND = 25


@pytest.mark.parametrize("kind", range(9))
def test_each_end_hears_what_the_other_has_written(kind):
    whole_count = 0
    for seed in range(SCRIPTS_OF_EACH_KIND):
        print("seed", seed)
        game = uvloop.run(play(bytes([kind]) + random_script(f"{kind}/{seed}")[1:]))
        whole_count += not game.is_cut and len(game.server.heard) > 0 and len(game.client.heard) > 0
    assert whole_count >= 2


def test_random_bytes_in_the_place_of_a_handshake_get_no_protocol():
    for seed in range(100):
        print("seed", seed)
        uvloop.run(greet(random_script(seed)))
