"""Libraries that only an extra of the package installs, and the message for whoever lacks one."""

from __future__ import annotations

from importlib.util import find_spec

from pynori.errors import BadRequest

# The modules that each extra of pyproject.toml brings.
EXTRAS = {"security": ("cryptography", "nacl", "OpenSSL"), "cloud": ("obstore",)}
EXTRAS |= {"postgresql": ("psycopg",), "mysql": ("pymysql",)}
EXTRAS |= {"tables": ("pyarrow",), "rabbitmq": ("pika",), "kafka": ("confluent_kafka",)}


def require_extra(extra: str, purpose: str) -> None:
    """Call this before a library of an extra is imported. `purpose` begins the message: "Encryption".

    Raises: BadRequest, with the command that installs the extra.
    """
    for module in EXTRAS[extra]:
        if find_spec(module) is None:
            raise BadRequest(f"{purpose} needs a library that is not installed: pip install 'pynori[{extra}]'")
