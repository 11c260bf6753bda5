"""A server whose output nobody reads serves all the same."""

import fcntl
import os
import subprocess
import sys
from urllib.request import urlopen

from tests.ports import free_port
from tests.waiting import WAIT_SECONDS, wait_until


def is_live(url):
    try:
        with urlopen(f"{url}/livez", timeout=1) as response:
            return response.status == 200
    except OSError:
        return False


def test_a_server_starts_and_stops_on_a_full_pipe():
    reading, writing = os.pipe()
    os.write(writing, bytes(fcntl.fcntl(writing, fcntl.F_GETPIPE_SZ)))
    url = f"http://127.0.0.1:{free_port()}"
    command = [sys.executable, "-m", "pynori", "serve", "--url", url, "--RunInMemory=true"]
    with subprocess.Popen(command, stdout=writing, stderr=writing) as server:
        try:
            wait_until(lambda: is_live(url))
            server.terminate()
            assert server.wait(WAIT_SECONDS) == 0
        finally:
            server.kill()
            os.close(reading)
            os.close(writing)
