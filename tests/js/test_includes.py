"""Scripts include revisions as `include revisions(...)` does."""

from __future__ import annotations

from tests.queries.conftest import Desk, desk  # noqa: F401  (a fixture)


def test_a_script_includes_revisions(desk) -> None:  # noqa: F811
    """By change vectors, also in arrays, and as of a date for the document of each result."""

    async def test(desk: Desk) -> None:
        await desk.api.json("POST", "/databases/db/admin/revisions/config", {"Default": {"Disabled": False}})
        for id in ("u/1", "u/2"):
            await desk.put(id, "Us", v=1)
            (first,) = (await desk.api.json("GET", f"/databases/db/docs?id={id}"))["Results"]
            await desk.put(id, "Us", v=2, cv=first["@metadata"]["@change-vector"])
        for given, version in (("u.cv", 1), ("[u.cv, null], 'A:9-x'", 1), ("new Date(2999, 1)", 2)):
            script = f"declare function f(u) {{ includes.revisions({given}); return {{ a: 1 }} }}"
            included = (await desk.ask(f"{script} from Us as u select f(u)"))["RevisionIncludes"]
            assert [(each["Id"], each["Revision"]["v"]) for each in included] == [("u/1", version), ("u/2", version)]

    desk(test)
