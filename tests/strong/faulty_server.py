"""A server that shows a fault for as long as a test orders it, by a file beside its data directory."""

import asyncio
import runpy
import sys
from contextlib import contextmanager
from pathlib import Path

from pynori.documents.admission import WriteAdmission
from pynori.errors import NoLeader, Unavailable
from pynori.server.strong.copies import StrongCopies
from pynori.strong.member import Member
from pynori.strong.sequence import Sequences


def running_faulty_cluster(directory, *options):
    from tests.sharding.databases import running_cluster  # It imports pytest, which would delay each server's start.

    return running_cluster(directory, 3, *options, command=(sys.executable, "-m", __name__, "serve"))


@contextmanager
def fault(node, name):
    """Order one of the faults that `_serve` installs."""
    order = node.directory.with_suffix(f".{name}")
    order.touch()
    try:
        yield
    finally:
        order.unlink()


def _fail_on_order(owner, method_name, order, error):
    method = getattr(owner, method_name)

    async def run(*arguments):
        if order.exists():
            raise error
        return await method(*arguments)

    setattr(owner, method_name, run)


def _hang_on_order(order):
    """Withhold the agreed commits from the writer, and the verdicts on its own, as if its disk did not return."""
    submit_agreed = WriteAdmission.submit_agreed
    append = Member._append

    async def wait_for_disk():
        while order.exists():
            await asyncio.sleep(0.05)

    async def submit_later(*arguments):
        await wait_for_disk()
        return await submit_agreed(*arguments)

    def submit(*arguments):
        return asyncio.ensure_future(submit_later(*arguments)) if order.exists() else submit_agreed(*arguments)

    async def append_and_hang(*arguments):
        is_agreed = await append(*arguments)
        await wait_for_disk()
        return is_agreed

    WriteAdmission.submit_agreed = submit
    Member._append = append_and_hang


class _HungQueue:
    """Withholds batches from the writer, as if it hung before it could offer them."""

    def __init__(self, writer, order):
        self._writer = writer
        self._order = order

    def __getattr__(self, name):
        return getattr(self._writer, name)

    def submit(self, *arguments):
        if self._order.exists():
            asyncio.get_running_loop().call_later(0.05, self.submit, *arguments)
        else:
            self._writer.submit(*arguments)


def _hang_before_offers(order):
    initialize = WriteAdmission.__init__

    def initialize_hung(admission, database, writer, dispatcher):
        initialize(admission, database, _HungQueue(writer, order), dispatcher)

    WriteAdmission.__init__ = initialize_hung


def _serve():
    order = Path(sys.argv[sys.argv.index("--data-dir") + 1]).with_suffix
    _fail_on_order(Sequences, "call", order(".cut-off"), NoLeader("no leader"))
    _fail_on_order(StrongCopies, "_copy_from", order(".no-copy"), Unavailable("no copy"))
    _hang_on_order(order(".hung-disk"))
    _hang_before_offers(order(".hung-writer"))
    runpy.run_module("pynori", run_name="__main__")


if __name__ == "__main__":
    _serve()
