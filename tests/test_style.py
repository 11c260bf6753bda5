"""Checks the rules of STYLE.md that a program can check, on all files that git tracks."""

import ast
import re
import subprocess
from pathlib import Path

import pytest

from tests.letter_case import find_lowerings
from tests.sources import parse, statements

ROOT = Path(__file__).resolve().parent.parent
FUNCTION_LINES_MAX = 70
FILE_LINES_MAX = {".py": 1000, ".pyx": 1500, ".pxd": 500, ".md": 1500}
# Words that say that something was left unfinished.
UNFINISHED = re.compile(r"\b(TODO|FIXME|XXX|HACK)\b|for now\b|\bsimplified\b|NotImplementedError", re.IGNORECASE)
# References to trackers, machines and package registries, which a reader of the repository cannot follow.
OUTSIDE_REFERENCE = re.compile(r"\b(issue|session) #?\d+\b|/work/|\bregistry\.|pypi\.org|npmjs", re.IGNORECASE)
# The words from the column "not" of STYLE.md's glossary that have no other use in a manual.
NONSTANDARD_WORDS = re.compile(
    r"(?<!`)\b(anew|answer(s|ed)?|letter case|likeness|mend(s|ed)?|passed over|processor time|short cuts?"
    r"|spans? of time|time rules|under way|verbs?|whole numbers?)\b",
    re.IGNORECASE,
)


def tracked_files(*suffixes: str) -> list[Path]:
    """Return the files that git tracks and whose names end with one of these suffixes."""
    listing = subprocess.run(["git", "ls-files"], cwd=ROOT, capture_output=True, text=True, check=True).stdout
    return [ROOT / name for name in listing.split("\n") if name.endswith(suffixes) and (ROOT / name).is_file()]


def matching_lines(pattern: re.Pattern[str], paths: list[Path]) -> list[str]:
    """Return "path:number: text" for each line of these files in which the pattern occurs."""
    lines = []
    for path in paths:
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1):
            if match := pattern.search(line):
                lines.append(f"{path.relative_to(ROOT)}:{number}: {match[0].strip()}")
    return lines


SOURCES = tracked_files(".py", ".pyx", ".pxd", ".pyi", ".md", ".h", ".sh")


def test_no_file_is_too_long() -> None:
    """A file that exceeds the limit for its kind has more than one job, and should be split."""
    too_long = []
    for path in SOURCES:
        line_count = path.read_text().count("\n")
        if line_count > FILE_LINES_MAX.get(path.suffix, 1500):
            too_long.append(f"{path.relative_to(ROOT)}: {line_count} lines")
    assert not too_long, "\n".join(too_long)


def test_no_python_function_is_too_long() -> None:
    too_long = []
    for path in tracked_files(".py"):
        for statement in statements(parse(path)):
            if isinstance(statement, ast.FunctionDef | ast.AsyncFunctionDef):
                line_count = statement.end_lineno - statement.lineno + 1
                if line_count > FUNCTION_LINES_MAX:
                    too_long.append(f"{path.relative_to(ROOT)}:{statement.lineno} {statement.name}: {line_count} lines")
    assert not too_long, "\n".join(too_long)


def test_every_module_has_a_docstring() -> None:
    """Each Python and Cython file that is not empty opens with a docstring. Only directives may precede it."""
    undocumented = []
    for path in tracked_files(".py", ".pyx", ".pxd"):
        lines = path.read_text().lstrip().split("\n")
        text = "\n".join(line for line in lines if not line.startswith(("#!", "# cython:", "# distutils:"))).strip()
        if text and not text.startswith(('"""', 'r"""')):
            undocumented.append(str(path.relative_to(ROOT)))
    assert not undocumented, "\n".join(undocumented)


@pytest.mark.parametrize("pattern", [UNFINISHED, OUTSIDE_REFERENCE], ids=["unfinished", "outside-reference"])
def test_no_source_has_forbidden_words(pattern: re.Pattern[str]) -> None:
    """Nothing is marked as unfinished, and nothing refers to a place outside the repository."""
    this_file = Path(__file__).resolve()
    violations = matching_lines(pattern, [path for path in SOURCES if path != this_file])
    assert not violations, "\n".join(violations)


def test_only_the_runtime_imports_time_and_randomness() -> None:
    """Time and randomness come in through pynori.runtime only, so that a test can replace them.

    A drill is exempt: it drives other processes in real time.
    """
    package = ROOT / "pynori"
    paths = [
        path
        for path in tracked_files(".py")
        if path.is_relative_to(package) and path.relative_to(package).parts[0] not in ("runtime", "drill")
    ]
    violations = matching_lines(re.compile(r"^\s*(import|from)\s+(time|random|secrets)\b"), paths)
    assert not violations, "\n".join(violations)


def test_a_failing_disk_is_never_taken_for_a_missing_file() -> None:
    """These methods of `Path` hide errors, so `runtime/files/filesystem.py` takes their place."""
    package = ROOT / "pynori"
    # These read only a drill's files or the reports of the kernel, or call a query's `exists`.
    exempt = [package / name for name in ("drill", "runtime/system/host.py", "api/querying")]
    sources = [path for path in tracked_files(".py") if path.is_relative_to(package)]
    paths = [path for path in sources if not any(map(path.is_relative_to, exempt))]
    lenient_call = re.compile(r"\.(exists|is_dir|is_file|is_symlink)\(\)|(?<!filesystem)\.r?glob\(")
    violations = matching_lines(lenient_call, paths)
    assert not violations, "\n".join(violations)


def test_shared_work_logs_no_error_that_is_handled() -> None:
    """`asyncio.shield` would, so `runtime/scheduling/shielding.py` takes its place."""
    paths = [path for path in tracked_files(".py") if path.is_relative_to(ROOT / "pynori")]
    violations = matching_lines(re.compile(r"asyncio\.shield\("), paths)
    assert not violations, "\n".join(violations)


def test_timestamps_have_one_parser() -> None:
    """What the parsers of `datetime` accept depends on the version of Python, so only one module calls them."""
    owner = ROOT / "pynori/runtime/time/timestamps.py"
    paths = [path for path in tracked_files(".py") if path.is_relative_to(ROOT / "pynori") and path != owner]
    violations = matching_lines(re.compile(r"(datetime|DATETIME)\.(fromisoformat|strptime)"), paths)
    assert not violations, "\n".join(violations)


def test_names_have_one_lower_case() -> None:
    """`str.lower` depends on the version of Python, so `pynori.letters.to_lower` takes its place."""
    package = ROOT / "pynori"
    exempt = [package / "letters", package / "cluster/raft"]  # Raft lowers only the names of its enumerations.
    sources = [path for path in tracked_files(".py") if path.is_relative_to(package)]
    paths = [path for path in sources if not any(map(path.is_relative_to, exempt))]
    violations = [f"{path.relative_to(ROOT)}:{node.lineno}" for path in paths for node in find_lowerings(parse(path))]
    assert not violations, "\n".join(violations)


def test_query_keys_are_asked_for_in_lower_case() -> None:
    """A request has its query keys in lower case, so any other spelling would always give the default."""
    capitalized_key = re.compile(r'request\.(number|flag|text|texts|required)\(\s*"\w*[A-Z]')
    assert not matching_lines(capitalized_key, [path for path in SOURCES if path.is_relative_to(ROOT / "pynori")])


def test_the_manual_uses_standard_words() -> None:
    """The README and the manual use the words of STYLE.md's glossary. So does `--help`, which generates docs/cli.md."""
    pages = [ROOT / "README.md", *sorted((ROOT / "docs").glob("*.md"))]
    violations = matching_lines(NONSTANDARD_WORDS, pages)
    assert not violations, "\n".join(violations)
