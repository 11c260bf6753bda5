"""Decides whether an error of a SQL database is the fault of a document or an outage.

Outages are listed, since they are few: the connection, resources, locks, privileges and missing objects. The errors
that a value can cause are not, since each type, extension and trigger has its own. An error that is in no list is
`Doubtful`, and fails a document only if the same statements succeed without its rows.
"""

from __future__ import annotations

import re
from typing import Any, Final

from pynori.etl.targets.base import Blocked, Doubtful, Refused
from pynori.sql.addresses import SqlAddress
from pynori.sql.connections import describe


class Duplicate(Blocked):
    """A row violates a unique key."""


# The beginnings of SQLSTATEs. These mean an outage wherever they are raised.
_POSTGRESQL_OUTAGES: Final = ("08", "25", "40", "53", "55P03", "57", "58", "72", "F0", "HV", "XX001", "XX002")
# These tell of missing privileges and objects, unless a value, a policy or a trigger's RAISE has caused them.
_POSTGRESQL_SETUP: Final = ("28", "3D", "3F", "42501", "42703", "42704", "42883", "42P01", "55")
# A value that names an object, such as a `regclass`, causes these too. PostgreSQL 13 gives such an error no context.
_POSTGRESQL_UNKNOWN_NAMES: Final = ("3F000", "42704", "42883", "42P01")
_POSTGRESQL_ROW_CHECKS: Final = ("ExecWithCheckOptions", "exec_stmt_raise")  # functions of the server
_POSTGRESQL_VALUE: Final = re.compile(r"^(?:COPY .*?, line \d+, (column [^:]*):|unnamed portal parameter)", re.M)

_MYSQL_OUTAGES: Final = {
    "connection": (1040, 1053, *range(1152, 1162), 1203, 1927, 4031, *range(2000, 3000)),
    "resources": (3, 1021, 1037, 1038, 1041, 1114, 1135, 1197, 1206, 1226, 1637, 1705, 3675),
    "storage": (126, 144, 145, 1016, 1017, 1024, 1026, 1030, 1034, 1180, 1194, 1195, 1296, 1297, 1712, 1877, 1932),
    "replication": (1047, 1534, 1598, 1665, 1666, 1785, 3098, 3100, 3101),
    "locks and timeouts": (1020, 1205, 1213, 1223, 1317, 1412, 1969, 3024),
    "read-only": (1036, 1290, 1792, 1836, 1874, 3989),
    "privileges": (1044, 1045, 1142, 1143, 1227, 1370, 1449, 1820),
    "missing objects": (1046, 1049, 1054, 1146, 1305, 1356, 1442),
}
_SQLITE_SETUP: Final = ("no such table", "no such column", "no such function", "foreign key mismatch")


def refusal_of(error: Any, address: SqlAddress) -> Refused | None:
    """Return the refusal that a driver's error stands for, or None for an outage."""
    if address.kind == "postgresql":
        return _postgresql_refusal(error, address)
    refusal_class = _mysql_class(error) if address.kind == "mysql" else _sqlite_class(error)
    return None if refusal_class is None else refusal_class(describe(error, address))


def _postgresql_refusal(error: Any, address: SqlAddress) -> Refused | None:
    state = error.sqlstate
    if not state or state.startswith(_POSTGRESQL_OUTAGES):
        return None
    reason = address.hide(" ".join(filter(None, (error.diag.message_primary, error.diag.message_detail))))
    if value := _POSTGRESQL_VALUE.search(error.diag.context or ""):
        return Refused(f"{reason} ({value[1]})" if value[1] else reason)
    if state in _POSTGRESQL_UNKNOWN_NAMES and not error.diag.context and not error.diag.statement_position:
        return Doubtful(reason)
    if state.startswith(_POSTGRESQL_SETUP) and error.diag.source_function not in _POSTGRESQL_ROW_CHECKS:
        return None
    if state in ("23505", "23P01"):  # a unique or an exclusion constraint
        return Duplicate(reason)
    if state in ("23503", "23001"):  # a foreign key
        return Blocked(reason)
    # The rest of class 23 are the other constraints, such as NOT NULL and CHECK.
    return Refused(reason) if state.startswith("23") else Doubtful(reason)


def _mysql_class(error: Any) -> type[Refused] | None:
    number = error.args[0] if error.args else None
    if not number or not isinstance(number, int) or any(number in numbers for numbers in _MYSQL_OUTAGES.values()):
        return None
    if number == 1364:  # a column without a default is missing, which is also said of a statement without rows
        return Refused
    if number in (1062, 1586):  # a unique key
        return Duplicate
    if number in (1216, 1217, 1451, 1452):  # a foreign key
        return Blocked
    return Doubtful


def _sqlite_class(error: Any) -> type[Refused] | None:
    name = getattr(error, "sqlite_errorname", "")
    if name.endswith(("UNIQUE", "PRIMARYKEY")):
        return Duplicate
    if str(error).startswith("FOREIGN KEY constraint"):  # RESTRICT has the code of a trigger
        return Blocked
    if name.startswith(("SQLITE_CONSTRAINT", "SQLITE_MISMATCH", "SQLITE_TOOBIG")):
        return Refused
    return Doubtful if name == "SQLITE_ERROR" and not str(error).startswith(_SQLITE_SETUP) else None
