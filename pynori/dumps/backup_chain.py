"""A chain of RavenDB's backups as dumps that are imported one after the other."""

from __future__ import annotations

from dataclasses import replace

from pynori.backup.cancellable_work import Check, go_on
from pynori.backup.names import BackupFile
from pynori.backup.order import RestoreOrder
from pynori.dumps.options import DumpOptions
from pynori.dumps.reader import check_dump
from pynori.errors import Corrupt, InvalidArgument


def verified_imports(order: RestoreOrder, files: list[BackupFile], check: Check = go_on) -> dict[str, DumpOptions]:
    """Read all files, and return the options for each, by its path. Blocks. Raises: Corrupt, InvalidArgument."""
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
    earlier = replace(last, types=last.types - {"DatabaseRecord", "Indexes"})  # each file has all of these
    return {each.path: last if each is files[-1] else earlier for each in files}
