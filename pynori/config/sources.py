"""How a setting finds its value: command line > environment > file > default.

The command line takes `--name value`, `--name=value` and, for switches, `--name`, in any case. A variable of the
environment is `PYNORI_` and a name with underscores for dots and dashes (`PYNORI_SERVERURL`, `PYNORI_DATA_DIR`), or
`RAVEN_` and RavenDB's name. The file is TOML, or JSON with the comments and trailing commas that RavenDB allows,
nested or with dots. It may also be NoriKV's YAML, whose path can stand alone as the first argument, and NoriKV's
`NORIKV_` variables count too. `PYNORI_SETTINGS` names the file, or holds such an object itself.

A wrong value or an unknown name is a `BadSetting`: one line with the key, the value, the source and what is allowed.
RavenDB's own settings that have no meaning here are noted and passed over, so its drivers and files work unchanged. A
name that is nearly one of ours is no such setting, whatever its section.
Those about certificates and keys are refused, for a server that only seems to be secure is worse than none.
"""

from __future__ import annotations

import difflib
import json
import os
import re
import tomllib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from pynori.config.kinds import SERVER_ADDRESS, SWITCH
from pynori.config.options import OPTIONS, Option, Settings
from pynori.errors import BadSetting
from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.runtime.files.encodings import BYTE_ORDER_MARK, evident_encoding
from pynori.runtime.net.address import Address, is_loopback, is_wildcard

_STRING = r'("(?:[^"\\\n]|\\.)*")'
_COMMENT = re.compile(_STRING + r"|//[^\n]*|/\*.*?\*/", re.DOTALL)
_TRAILING_COMMA = re.compile(_STRING + r"|,(?=\s*[}\]])")
# Names under which the command line and the environment name the settings file.
FILE_NAMES = ("settings", "config", "config-path", "c")
YAML_SUFFIXES = (".yaml", ".yml")
LAUNCHER_VARIABLE = "PYNORI_LAUNCHER_SETTINGS"  # set by the programs that `pynori launcher` writes
SEARCHED_FILES = (
    Path("pynori.toml"),
    Path("settings.json"),
    Path("/etc/pynori/pynori.toml"),
    Path("/etc/pynori/settings.json"),
)

# Sections of RavenDB's settings. An unknown setting of these is noted and passed over.
RAVENDB_SECTIONS = frozenset(
    """
    ai backup cdcsink cluster core databases debug embedded etl expiration export features highlighting http indexing
    integrations letsencrypt license logs memory migration monitoring notifications patching performancehints query
    queue queuesink replication schemavalidation security server setup sharding storage studio subscriptions testing tcp
    timeseries tombstones traffic trafficwatch transactionmerger updates
    """.split()  # noqa: SIM905
)
# Its settings that stand in none of them.
RAVENDB_SETTINGS = frozenset(
    """
    acmerenewalthresholdpercentage acmeurl datadir.enforcepath externalip license publicserverurl.tcp
    publicserverurl.tcp.cluster publicserverurl.tcp.external serverurl.cluster throwifanyindexcannotbeopened
    """.split()  # noqa: SIM905
)
MISSPELLED = 0.9  # how like one of our settings a name of such a section may be; RavenDB's own names are less
# Beginnings of settings about certificates and keys. An unknown one is refused.
_SECURITY = ("security.certificate", "security.auth", "security.wellknown", "security.masterkey", "cert")


def _canonical(name: str) -> str:
    """The form in which names are compared: lower case, underscores for dots and dashes."""
    return to_lower(name).replace("-", "_").replace(".", "_")


def variable_of(name: str) -> str:
    """The variable of the environment for a name of a setting."""
    return f"PYNORI_{_canonical(name).upper()}"


_BY_SPELLING: dict[str, Option] = {_canonical(spelling): option for option in OPTIONS for spelling in option.spellings}
_FILE_KEYS = frozenset(_canonical(name) for name in FILE_NAMES)


# ---------------------------------------------------------------- putting the sources together


@dataclass(slots=True)
class Loaded:
    """The settings of a server, the source of each, and a note for each setting that was passed over."""

    settings: Settings
    origins: dict[str, str]  # by field of Settings; "default" where no source names it
    notes: list[str] = field(default_factory=list)
    is_from_yaml: bool = False


@dataclass(frozen=True, slots=True)
class _Given:
    key: str
    value: str
    source: str
    lenient: bool = False  # an unknown key is noted, and no error


def load(arguments: Sequence[str], environment: Mapping[str, str] | None = None, search: bool = True) -> Loaded:
    """Settings from the command line, the environment and a file. Raises: BadSetting.

    search: where no source names a file, take the first one of SEARCHED_FILES that exists.
    """
    environment = os.environ if environment is None else environment
    command_line = list(_from_command_line(arguments))
    variables = list(_from_environment(environment))
    files = _choose_files([*variables, *command_line], environment, search)
    sources = [
        *(list(_flattened(read_settings_file(file), f"the file {file}", "")) for file in files),
        list(_from_settings_variable(environment)),
        variables,
        command_line,
    ]
    values: dict[str, Any] = {}
    origins = {option.field: "default" for option in OPTIONS}
    notes: list[str] = []
    for source in sources:
        for given in source:
            if _canonical(given.key) in _FILE_KEYS:
                continue
            option = _option_of(given, notes)
            if option is not None:
                values[option.field] = _parse(option, given)
                origins[option.field] = given.source
    settings = Settings(**values)
    _check(settings, origins)
    if settings.secured:
        _refuse_cipher_suites([given for source in sources for given in source])
    return Loaded(settings, origins, notes, any(file.suffix.lower() in YAML_SUFFIXES for file in files))


def _choose_files(all_given: Sequence[_Given], environment: Mapping[str, str], search: bool) -> list[Path]:
    """Return the files of settings to read, of which a later one overrides an earlier one.

    Normally that is only the one that was named last. Under a launcher, a driver names a file that the user has not
    chosen, so no file replaces another.
    """
    named = [Path(given.value) for given in all_given if _canonical(given.key) in _FILE_KEYS]
    if launcher_file := environment.get(LAUNCHER_VARIABLE):
        return [Path(launcher_file), *named]
    if named or not search:
        return named[-1:]
    return [path for path in SEARCHED_FILES if filesystem.is_file(path)][:1]


def _parse(option: Option, given: _Given) -> Any:
    try:
        return option.kind.parse(given.value)
    except ValueError:
        raise BadSetting(
            f"{option.name} must be {option.kind.allowed}, got '{given.value}' (from {given.source})"
        ) from None


def _option_of(given: _Given, notes: list[str]) -> Option | None:
    """The option that a key names; None: the key has a note, and is passed over. Raises: BadSetting."""
    key = _canonical(given.key)
    option = _BY_SPELLING.get(key)
    if option is not None:
        return option
    lowered = to_lower(given.key)
    if key.startswith(tuple(_canonical(name) for name in _SECURITY)):
        raise BadSetting(
            f"{given.key} (from {given.source}) is not among this version's settings for TLS and keys"
            f"{_did_you_mean(given.key, MISSPELLED)}; see: pynori options"
        )
    is_in_section = "." in lowered and lowered.split(".")[0] in RAVENDB_SECTIONS
    is_telemetry = lowered.startswith("telemetry.")  # NoriKV's
    is_misspelled = is_in_section and _did_you_mean(given.key, MISSPELLED)
    if not is_misspelled and (given.lenient or is_in_section or lowered in RAVENDB_SETTINGS or is_telemetry):
        notes.append(f"{given.key} (from {given.source}) is not supported and is ignored")
        return None
    raise BadSetting(
        f"{given.key} (from {given.source}) is not a setting{_did_you_mean(given.key)}; see: pynori options"
    )


def _did_you_mean(key: str, likeness: float = 0.75) -> str:
    near = difflib.get_close_matches(_canonical(key), _BY_SPELLING, 1, likeness)
    return f"; did you mean {_BY_SPELLING[near[0]].name}" if near else ""


def _check(settings: Settings, origins: Mapping[str, str]) -> None:
    """Check what no single setting can say. Raises: BadSetting."""
    _check_tls(settings, origins)
    for name, origin, url, scheme in (
        ("ServerUrl", origins["server_url"], settings.server_url, "http"),
        ("ServerUrl.Tcp", origins["tcp_url"], settings.tcp_url, "tcp"),
        ("RpcAddress", origins["rpc_addr"], settings.rpc_addr, "tcp"),
    ):
        if url is None or settings.secured:
            continue
        if not is_loopback(Address.parse(url, scheme).host) and settings.unsecured_access == "Local":
            raise BadSetting(
                f"{name}: '{url}' (from {origin}) would serve other machines without TLS. Use a loopback "
                "address, or set Security.Certificate.Path or Security.UnsecuredAccessAllowed=PrivateNetwork."
            )
    if (settings.proxy_url or settings.proxy_node_urls) and not settings.proxy_addresses:
        raise BadSetting("Security.Proxy.Url and Security.Proxy.NodeUrls need Security.Proxy.Addresses")
    if settings.seed_nodes and is_wildcard(Address.parse(settings.public_url or settings.server_url).host):
        raise BadSetting(
            f"Cluster.SeedNodes (from {origins['seed_nodes']}) needs PublicServerUrl, because other nodes cannot reach "
            f"this one at {settings.server_url}"
        )
    if 0 < (settings.lsm_memory_megabytes or 0) < 2 * (settings.lsm_flush_megabytes or 0):
        raise BadSetting(
            f"Lsm.FlushInMb must be at most half of Lsm.MemoryInMb ({settings.lsm_memory_megabytes}), "
            f"got {settings.lsm_flush_megabytes} (from {origins['lsm_flush_megabytes']})"
        )
    if settings.lsm_runs_stall <= settings.lsm_runs_throttle:
        raise BadSetting(
            f"Lsm.StallAtRuns must be above Lsm.ThrottleAtRuns ({settings.lsm_runs_throttle}), "
            f"got {settings.lsm_runs_stall} (from {origins['lsm_runs_stall']})"
        )


def _refuse_cipher_suites(all_given: Sequence[_Given]) -> None:
    """To pass this setting over would offer ciphers that it rules out."""
    named = [given for given in all_given if _canonical(given.key) == _canonical("Security.TlsCipherSuites")]
    if named and named[-1].value.strip("[] "):
        raise BadSetting(
            f"{named[-1].key} (from {named[-1].source}) cannot be set: the server always offers TLS 1.3, and TLS 1.2 "
            "with ECDHE and AES-GCM or ChaCha20"
        )


def _check_tls(settings: Settings, origins: Mapping[str, str]) -> None:
    """Addresses and certificate must agree. Raises: BadSetting."""
    for option in OPTIONS:
        value, origin = getattr(settings, option.field), origins[option.field]
        needs_tls = option.field.startswith(("certificate_", "proxy_")) or option.field == "admin_thumbprints"
        if needs_tls and value and value != option.default and not settings.secured:
            raise BadSetting(f"{option.name} (from {origin}) needs Security.Certificate.Path")
        if option.kind is SERVER_ADDRESS and value and Address.parse(value).is_secure != settings.secured:
            if settings.secured:
                cause = f"has no TLS, but Security.Certificate.Path is set. Use {Address.parse(value).secure()}"
            else:
                cause = "needs Security.Certificate.Path; for a certificate to try it with, see: pynori certificate"
            raise BadSetting(f"{option.name}: '{value}' (from {origin}) {cause}")


# ---------------------------------------------------------------- the sources


def _from_command_line(arguments: Sequence[str]) -> Iterator[_Given]:
    """`--key=value`, `--key value`, or `--key` alone for a switch."""
    position = 0
    while position < len(arguments):
        word = arguments[position]
        position += 1
        if position == 1 and not word.startswith("-") and word.lower().endswith(YAML_SUFFIXES):
            yield _Given(FILE_NAMES[0], word, "the command line")
            continue
        if not word.startswith("-") or len(word) < 2:
            raise BadSetting(
                f"'{word}' (from the command line) is not a setting of the form --NAME=VALUE; see: pynori options"
            )
        key, equals, value = word.lstrip("-").partition("=")
        if not equals:
            option = _BY_SPELLING.get(_canonical(key))
            follows = arguments[position] if position < len(arguments) else "--"
            if option is not None and option.kind is SWITCH and follows.lower() not in ("true", "false"):
                value = "true"
            elif follows.startswith("--"):
                if option is None and _canonical(key) not in _FILE_KEYS:
                    value = ""
                else:
                    allowed = option.kind.allowed if option is not None else "the path of a file"
                    raise BadSetting(f"{word} (from the command line) needs a value: {allowed}")
            else:
                value = follows
                position += 1
        yield _Given(key, value, "the command line")


def _from_environment(environment: Mapping[str, str]) -> Iterator[_Given]:
    ours_last = sorted(environment.items(), key=lambda item: item[0].startswith("PYNORI_"))
    for variable, value in ours_last:
        prefix, _, rest = variable.partition("_")
        source = f"the environment variable {variable}"
        if prefix.upper() == "RAVEN" and rest:
            yield _Given(rest.replace("_", "."), value, source, lenient=True)
        elif prefix == "NORIKV" and _canonical(rest) in _BY_SPELLING:
            yield _Given(rest, value, source)
        elif prefix == "PYNORI" and rest and not rest.startswith("CLIENT_") and variable != LAUNCHER_VARIABLE:
            if rest == "SETTINGS" and value.lstrip().startswith("{"):
                continue  # the settings themselves, not the name of a file
            key = _canonical(rest)
            # Other PYNORI_ variables belong to builds, tests and tools; one that is nearly a setting is a mistake.
            if key in _FILE_KEYS or key in _BY_SPELLING or _did_you_mean(rest):
                yield _Given(rest, value, source)


def _from_settings_variable(environment: Mapping[str, str]) -> Iterator[_Given]:
    text = environment.get("PYNORI_SETTINGS", "")
    if text.lstrip().startswith("{"):
        source = "the environment variable PYNORI_SETTINGS"
        try:
            content = msgspec.json.decode(text)
        except msgspec.DecodeError as error:
            raise BadSetting(f"PYNORI_SETTINGS must be a path or a JSON object of settings: {error}") from None
        yield from _flattened(content, source, "")


def _flattened(tree: Mapping[str, Any], source: str, prefix: str) -> Iterator[_Given]:
    """Nested objects become keys with dots; the order of the file is kept."""
    for name, value in tree.items():
        key = prefix + name
        if isinstance(value, dict):
            yield from _flattened(value, source, key + ".")
        elif isinstance(value, bool):
            yield _Given(key, "true" if value else "false", source)
        elif isinstance(value, list):
            yield _Given(key, ",".join(map(str, value)), source)
        elif value is not None:
            yield _Given(key, str(value), source)


def read_settings_file(path: Path) -> dict[str, Any]:
    """The object of settings in a file. Raises: BadSetting, with the line of what is wrong."""
    try:
        text = _decode(path.read_bytes())
        suffix = to_lower(path.suffix)
        tree = (
            tomllib.loads(text)
            if suffix == ".toml"
            else (_parse_yaml if suffix in YAML_SUFFIXES else _parse_json)(text)
        )
    except OSError as error:
        raise BadSetting(f"settings: '{path}' cannot be read: {error.strerror}. Give the path of a file.") from None
    except (ValueError, RecursionError) as error:
        forms = "YAML" if path.suffix.lower() in YAML_SUFFIXES else "JSON, or TOML if it is named *.toml"
        raise BadSetting(f"settings: '{path}' must be {forms}: {error}") from None
    if not isinstance(tree, dict):
        raise BadSetting(f"settings: '{path}' must contain an object of settings")
    return tree


def _decode(content: bytes) -> str:
    encoding = evident_encoding(content) or "utf-8"
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        line = content.count(b"\n", 0, error.start) + 1
        raise ValueError(f"line {line} is not {encoding.upper()}. Save the file as UTF-8") from None
    return re.sub(r"\r\n?", "\n", text.lstrip(BYTE_ORDER_MARK))


def _parse_yaml(text: str) -> Any:
    """Every scalar stays a string: YAML would read the zone `no` as false, and the name `010` as 8."""
    import yaml

    def without_nulls(value: Any) -> Any:
        if isinstance(value, dict):
            return {name: without_nulls(each) for name, each in value.items() if each not in ("", "~", "null")}
        return value

    try:
        return without_nulls(yaml.load(text, yaml.BaseLoader))
    except yaml.YAMLError as error:
        raise ValueError(" ".join(str(error).replace('in "<unicode string>",', "at").split())) from None


def _parse_json(text: str) -> Any:
    for extra in (_COMMENT, _TRAILING_COMMA):
        # Spaces take its place, so that an error still has its line and column.
        text = extra.sub(lambda match: match[1] or re.sub(r".", " ", match[0]), text)
    return json.loads(text, object_pairs_hook=_merge_sections)


def _merge_sections(members: list[tuple[str, Any]]) -> dict[str, Any]:
    """An object in which a repeated section keeps the settings of both places. Of two values the later one wins."""
    merged: dict[str, Any] = {}
    for name, value in members:
        if isinstance(value, dict) and isinstance(merged.get(name), dict):
            value = _merge_sections([*merged[name].items(), *value.items()])
        merged[name] = value
    return merged
