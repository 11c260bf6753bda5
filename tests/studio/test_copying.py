"""Copied commands and programs work, and are safe to paste into a terminal."""

import json
import os
import pty
import subprocess
import sys

import pytest
from playwright.sync_api import expect

from tests.access.conftest import node, patient_door  # noqa: F401  (fixtures)
from tests.studio.conftest import copied, editor, note, visit
from tests.studio.test_secured_administration import page_of

AWKWARD = "'\x7f; touch MARK; # \x1b[200~ \x15\x03 $(touch MARK) `touch MARK` !! \\ \t £ \x85 😀"


def paste(shell, text, folder):
    """Type a text into an interactive shell on a terminal, without bracketed paste, and wait until it has run."""
    keyboard, terminal = pty.openpty()
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "LC_ALL": "C", "no_proxy": "*"}
    streams = {"stdin": terminal, "stdout": terminal, "stderr": terminal}
    with (
        subprocess.Popen([*shell, "-i"], cwd=folder, env=environment, start_new_session=True, **streams) as process,
        subprocess.Popen(["cat"], stdin=keyboard, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL),
    ):
        os.close(terminal)
        with open(keyboard, "wb") as keys:
            keys.write(f"{text}\nexit\n".encode())
            keys.flush()
            process.wait(120)


@pytest.mark.parametrize("filler", [0, 140_000])
def test_a_pasted_command_stores_the_document_and_runs_nothing_else(page, scenario, filler, tmp_path):
    db, document = f"pasted{filler}", note(Text=AWKWARD, Filler="x" * filler)
    scenario.create(1, db)
    for shell in (["sh"], ["bash", "--norc"]):
        id = f"notes/{shell[0]}"
        vector = scenario.put(1, db, id, document)["ChangeVector"]
        visit(page, scenario.url(1), "databases/edit", database=db, id=id)
        expect(page.get_by_role("heading", name=id)).to_be_visible()
        expect(editor(page)).to_contain_text("touch MARK")
        paste(shell, copied(page, "Copy as curl"), tmp_path)
        stored = scenario.get(1, db, id)
        assert stored["@metadata"]["@change-vector"] != vector
        assert (stored["Text"], stored["Filler"]) == (AWKWARD, document["Filler"])
    assert not (tmp_path / "MARK").exists()


def test_a_copied_request_reaches_a_secured_server(browser, node, tmp_path):  # noqa: F811
    """The files are named by the variables of the manual, or else are where `pynori certificate create` puts them."""
    reader = node.user(own="Read")
    with page_of(browser, reader, node.url) as page:
        visit(page, node.url, "databases/edit", database="own", id="a")
        expect(editor(page)).to_contain_text("Place")
        programs = [["sh", "-c", copied(page, "Copy as curl")], [sys.executable, "-c", copied(page, "Copy as Python")]]
    (tmp_path / "certificates").mkdir()
    (tmp_path / "certificates/admin.pem").write_bytes(reader.credential.pem())
    (tmp_path / "certificates/authority.crt").write_bytes(node.certificates.authority.certificate.pem)
    named = {"PYNORI_CLIENT_CERTIFICATE": "admin.pem", "PYNORI_CLIENT_AUTHORITY": "authority.crt"}
    for folder, variables in ((tmp_path, {}), (tmp_path / "certificates", named)):
        for program in programs:
            output = subprocess.check_output(
                program, cwd=folder, env={"PATH": os.environ["PATH"], **variables}, text=True
            )
            assert json.loads(output.removeprefix("200 "))["Results"][0]["Place"] == "own"
