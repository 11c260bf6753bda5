"""Checks that the libraries of an optional extra, such as `pynori[security]`, are installed."""

from __future__ import annotations

from importlib import import_module
from importlib.util import find_spec

from pynori.errors import BadRequest

# The modules that each extra of pyproject.toml brings.
EXTRAS = {"security": ("cryptography", "nacl", "OpenSSL"), "cloud": ("obstore",)}
EXTRAS |= {"postgresql": ("psycopg",), "mysql": ("pymysql",)}
EXTRAS |= {"tables": ("pyarrow",), "rabbitmq": ("pika",), "kafka": ("confluent_kafka",)}


def require_extra(extra: str, purpose: str) -> None:
    """Raise BadRequest, with the command that installs an extra, if one of its libraries is missing.

    Call this before importing such a library. `purpose`, such as "Encryption", begins the message.
    """
    for module in EXTRAS[extra]:
        if find_spec(module) is None:
            raise BadRequest(f"{purpose} needs a library that is not installed: pip install 'pynori[{extra}]'")


def require_certificate_support(purpose: str) -> None:
    """Raise BadRequest unless the extra `security` is installed, and its `cryptography` can read certificates."""
    require_extra("security", purpose)
    try:
        _ = import_module("cryptography.x509").Certificate.not_valid_before_utc  # Old versions lack it.
    except (ImportError, AttributeError) as error:
        from pynori.runtime.system.borrowed import explain_unusable  # A client does not otherwise need ctypes.

        raise BadRequest(explain_unusable(["cryptography", "pyopenssl"], "TLS", error)) from None
