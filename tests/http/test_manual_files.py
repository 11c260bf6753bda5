"""The manual as a node serves it to the Studio."""

import re
from pathlib import Path

from pynori.runtime.files.studio_files import manual_files

ROOT = Path(__file__).resolve().parents[2]


def test_every_guide_of_the_studio_is_served_and_no_file_outside_the_manual(run, open_api) -> None:
    sources = (ROOT / "pynori/studio/src").rglob("*.ts*")
    guides = {name for source in sources for name in re.findall(r'"([\w/-]+\.md)"', source.read_text())}
    assert len(guides) > 20

    async def main() -> None:
        async with open_api() as api:
            for name in guides:
                response = await api.call("GET", f"/studio/manual?file={name}")
                assert (response.status, response.body) == (200, (ROOT / "docs" / name).read_bytes())
            for name in ("", "nothing.md", "../README.md", ROOT / "README.md"):
                assert (await api.call("GET", f"/studio/manual?file={name}")).status == 404

    run(main())


def test_every_picture_of_the_manual_is_served() -> None:
    for page in (ROOT / "docs").rglob("*.md"):
        for target in re.findall(r"!\[[^]]*\]\(([^)]+)\)", page.read_text()):
            assert (page.parent / target).resolve().relative_to(ROOT / "docs").as_posix() in manual_files()
