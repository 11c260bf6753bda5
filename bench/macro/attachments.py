"""A large attachment through a server: time, the server's own memory, and the disk after a second document names it.

python bench/macro/attachments.py [--megabytes 1024] [--url http://127.0.0.1:0]
"""

from __future__ import annotations

import argparse
import base64
import hashlib
import json
import random
import tempfile
import urllib.request

from node import serving


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=1024)
    parser.add_argument("--url", default="http://127.0.0.1:0")
    given = parser.parse_args()
    megabyte = random.Random(1).randbytes(2**20)
    with tempfile.TemporaryDirectory() as folder, serving([f"--url={given.url}", f"--data-dir={folder}"]) as node:
        node.call("PUT", "/admin/databases", {"DatabaseName": "db"})
        for id in ("first", "second"):
            node.call("PUT", f"/databases/db/docs?id={id}", {})
            url = f"{node.url}/databases/db/attachments?id={id}&name=large"
            upload = urllib.request.Request(url, iter([megabyte] * given.megabytes), method="PUT")
            with node.step(f"upload to the {id} document"), urllib.request.urlopen(upload) as answer:
                stored = json.load(answer)
            print("on disk:", node.call("GET", "/databases/db/stats")["SizeOnDisk"]["HumaneSize"])
        with node.step("download, and hash it"), urllib.request.urlopen(url) as answer:
            digest = hashlib.file_digest(answer, lambda: hashlib.blake2b(digest_size=32)).digest()
        assert digest == base64.b64decode(stored["Hash"])


if __name__ == "__main__":
    main()
