"""Lets another write come between the query of an edit and its batch, in this process or in its server."""

import asyncio

from pynori.documents.editing import Editor


def interrupt_edits(monkeypatch, rivals):
    """Before an edit goes to the writer, take a function from the list `rivals` and call it."""
    edit = Editor._edit

    async def edit_after_rival(editor, *arguments):
        if rivals and asyncio._get_running_loop() is None:
            rivals.pop()()
        elif rivals:
            await asyncio.to_thread(rivals.pop())
        return await edit(editor, *arguments)

    monkeypatch.setattr(Editor, "_edit", edit_after_rival)
