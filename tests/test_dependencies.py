"""pyproject.toml names every package that the code imports."""

from __future__ import annotations

import re
import sys
import tomllib
from pathlib import Path

import pytest

from tests.sources import imports_of

ROOT = Path(__file__).resolve().parent.parent
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
# Modules whose package has another name.
PACKAGES = {
    "faiss": "faiss-cpu", "nacl": "pynacl", "prometheus_client": "prometheus-client", "quickjs": "quickjs-ng",
    "simdjson": "pysimdjson", "OpenSSL": "pyopenssl",
    "confluent_kafka": "confluent-kafka", "pytest_benchmark": "pytest-benchmark", "bson": "pymongo",
    "yaml": "pyyaml", "jsonschema_rs": "jsonschema-rs",
}  # fmt: skip
# These need no requirement: only users who already have them use the fixtures, framework backends and types that import
# them.
OF_USERS = {"pytest", "ravendb", "asgiref", "django", "langchain_core", "pandas", "pydantic_core"}


def imported(folder: Path) -> set[str]:
    """Return the third-party packages that the files of a folder import, at any place in them."""
    imports = [entry for path in folder.rglob("*.py") for entry in imports_of(path) if not entry.is_relative]
    names = {entry.module.partition(".")[0] for entry in imports}
    own = {path.stem for path in folder.rglob("*.py")} | {path.name for path in folder.rglob("*") if path.is_dir()}
    third_party = names - sys.stdlib_module_names - own - {"pynori", "pynori_core", "tests", folder.name}
    return {PACKAGES.get(name, name) for name in third_party}


@pytest.mark.parametrize(
    ("folder", "extras"),
    [("pynori", ["cloud", "kafka", "rabbitmq", "mysql", "postgresql", "security", "tables"]), ("bench", ["bench"])],
)
def test_what_is_imported_is_installed(folder: str, extras: list[str]) -> None:
    """The requirements of the package, with those of its extras, cover the imports of a folder."""
    wanted = PROJECT["dependencies"] + [name for extra in extras for name in PROJECT["optional-dependencies"][extra]]
    names = {re.split(r"[^\w-]", requirement, maxsplit=1)[0] for requirement in wanted}
    assert imported(ROOT / folder) - OF_USERS <= names
