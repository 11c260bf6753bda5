"""Compares the responses that a page gets with the types that the Studio's sources give them.

The page runs a build in which each place that names such a type reports its values. The TypeScript compiler then judges
them, so a null or a missing member that the type does not allow fails the test, even if no page has stumbled over it.
"""

import re
import subprocess
from pathlib import Path

from playwright.sync_api import BrowserContext, Route

STUDIO_SCRIPT = Path(__file__).parents[2] / "ci" / "studio"


class ResponseTypes:
    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.samples: set[str] = set()  # the JSON of a place and a value
        subprocess.run([STUDIO_SCRIPT, "record", folder / "recording"], check=True)

    def watch(self, context: BrowserContext) -> None:
        """Make the pages of a context run the build that reports."""

        def serve(route: Route) -> None:
            route.fulfill(path=self._folder / "recording" / "dist" / route.request.url.rpartition("/")[2])

        context.route("**/studio/*.js", serve)
        context.expose_function("reportResponse", lambda sample: self.samples.add(sample))

    def mismatches(self) -> list[str]:
        """Return a line for each way in which the responses so far differ from their types."""
        samples = self._folder / "samples.jsonl"
        samples.write_text("\n".join(sorted(self.samples)))
        command = [STUDIO_SCRIPT, "responses", self._folder / "checking", samples]
        compiled = subprocess.run(command, capture_output=True, text=True)
        errors = re.split(r"\n(?=\S)", compiled.stdout.strip()) if compiled.returncode else []
        assert all(error.startswith("src/") for error in errors), compiled.stdout + compiled.stderr
        return sorted(set(map(_summarize, errors)))


def _summarize(error: str) -> str:
    """Reduce an error of the compiler to its file and line, the path of the member, and the cause."""
    place = error.partition(",")[0].replace("(", ":")
    members = ".".join(re.findall(r"Types of property '(.+)' are incompatible", error))
    cause = re.sub(r"^src/.*? TS\d+: |Writable<.*?(?=' (is|but))", "", error.splitlines()[-1].strip())
    return f"{place} {members}: {cause}"
