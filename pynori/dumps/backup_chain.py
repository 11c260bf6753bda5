"""Prepares the restore of a chain of RavenDB's backups, which is a full backup and its incremental backups.

Each of those files has the format of a dump, so they are restored by importing one after the other.
"""

from __future__ import annotations

from dataclasses import replace

from pynori.backup.cancellable_work import Check, go_on
from pynori.backup.names import BackupFile
from pynori.backup.order import RestoreOrder
from pynori.dumps.options import DumpOptions
from pynori.dumps.reader import check_dump
from pynori.errors import Corrupt, InvalidArgument


def verified_imports(order: RestoreOrder, files: list[BackupFile], check: Check = go_on) -> dict[str, DumpOptions]:
    """Verify all files, and return the options with which to import each, by its path.

    This blocks. It raises Corrupt for a damaged file, and InvalidArgument for a snapshot or an encrypted backup.
    """
    for each in files:
        name = order.backups.address_of(each.path)
        if each.kind == "snapshot" or each.is_encrypted:
            raise InvalidArgument(
                f"only RavenDB can read {name}. Restore it there and make an unencrypted backup or a dump."
            )
        with order.backups.read(each.path) as file:
            try:
                check_dump(file, check=check)
            except InvalidArgument as error:
                raise Corrupt(f"{name} cannot be restored: {error}") from error
    last = DumpOptions.for_restore(disable_tasks=order.disable_tasks, skip_indexes=order.skip_indexes)
    # Every file has the whole record and all indexes, so only those of the last file are imported.
    earlier = replace(last, types=last.types - {"DatabaseRecord", "Indexes"})
    return {each.path: last if each is files[-1] else earlier for each in files}
