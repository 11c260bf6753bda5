"""The programs of the manual, ready to run."""

from pathlib import Path

from ravendb import DocumentStore

from tests.system.e2e.test_manual import DEFAULT_URL, page


def first_program(language: str, store: DocumentStore, target: Path, name: str = "clients") -> Path:
    """Write a page's first program in a language to a file, with the address and the database of `store`."""
    text = page(name).split(f"```{language}\n")[1].split("```")[0]
    text = text.replace(DEFAULT_URL, store.urls[0]).replace('"Sample"', f'"{store.database}"')
    target.write_text(text, encoding="utf-8")
    return target
