"""Writes the golden files of a strong database: three members, of which the last lacks every commit but the first.

python -m tests.compat.make_strong VERSION
"""

import asyncio
import sys
import tarfile
import tempfile
from contextlib import closing, suppress
from pathlib import Path

from pynori_core.documents import Batch

from pynori.documents import receipts
from pynori.documents.attachments import put_attachment
from pynori.documents.uploads import Uploads
from pynori.errors import UnknownOutcome
from tests.strong.group import running_group

GOLDEN = Path(__file__).with_name("strong")
LARGE = b'{"text":"%b"}' % (b"a long text " * 200_000)  # Its commit has parts.


def request_with_id():
    batch = Batch()
    batch.put("users/once", b"{}")
    receipts.Receipt(receipts.NEVER_EXPIRED + bytes(16), digest=1).add(batch)
    return batch


async def write_commits(folder):
    async with running_group(folder) as group:
        await group[2].database.put("users/1", b"{}")
        await group[2].stop()
        database = group[0].database
        await database.put("users/large", LARGE)
        await database.submit(request_with_id())
        await database.next_hilo("Users", 0, None, "/", 0)
        with closing(Uploads(database.contents)) as uploads:
            await uploads.write(b"picture" * 20_000)
            upload = await uploads.finish()
            await uploads.store()
            await database.extend(put_attachment("users/1", "photo", "", upload))
        batch = Batch()
        batch.put("users/pending", b"{}")
        with suppress(UnknownOutcome):  # These members decide no condition, so the commit stays pending.
            await group[0].member.write_if(batch, b"condition")


def main():
    GOLDEN.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory() as folder, tarfile.open(GOLDEN / f"{sys.argv[1]}.tar.xz", "x:xz") as archive:
        asyncio.run(write_commits(Path(folder)))
        archive.add(folder, ".")


if __name__ == "__main__":
    main()
