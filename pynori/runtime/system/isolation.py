"""Keeps a C library that the engine borrows apart from other copies of that library in the process.

The wheels export every function of the libraries that they contain, and so an ELF loader looks up even the calls within
such a library by name, first among the global symbols of the process. A host that has another version there, as uWSGI
has of zstd, then runs a mixture of both on one structure, and crashes. The loader of macOS does not do this.

Whenever a name of a library is taken, the engine therefore gets a private copy of the file. In the copy, each reference
to one of the library's own symbols is a fixed offset, as if it had been linked with `-Bsymbolic`. Its references to
other libraries are unchanged, so it still uses the host's `malloc`. pynori/runtime/DESIGN.md gives the alternatives.
"""

from __future__ import annotations

import ctypes
import functools
import itertools
import mmap
import os
import struct
from typing import NamedTuple

from pynori.errors import CannotStart
from pynori.runtime.system import host

# The parts of 64-bit ELF that are needed here. Their names are those of <elf.h>.
_HEADER = struct.Struct("=18xH20xQ12xH")  # e_machine, e_shoff, e_shnum
_SECTION = struct.Struct("=4xI16xQQI20x")  # sh_type, sh_offset, sh_size, sh_link
_SYMBOL = struct.Struct("=IBxHQ8x")  # st_name, st_info, st_shndx, st_value
_RELOCATION = struct.Struct("=8xQq")  # r_info, r_addend
_RELOCATION_ACTION = struct.Struct("=Qq")  # the same without the place that is relocated
_SHT_RELA = 4
_SHT_DYNSYM = 11
_SHN_UNDEF = 0
_PLAIN_SYMBOL_TYPES = (0, 1, 2)  # STT_NOTYPE, STT_OBJECT and STT_FUNC, whose value is an offset in the library
_RELATIVE_RELOCATIONS = {62: 8, 183: 1027}  # by e_machine: R_X86_64_RELATIVE and R_AARCH64_RELATIVE

_copy_numbers = itertools.count(2)


class _Section(NamedTuple):
    kind: int
    offset: int
    size: int
    linked_section: int


class _OwnReference(NamedTuple):
    """A relocation by which a library refers to a symbol that it defines itself."""

    name: str
    action_offset: int  # in the file
    target_offset: int  # in the loaded library


def isolate(path: str, function: str) -> str:
    """Return the path from which to load a library, so that its calls stay within it.

    `path` is the library or a shared object that is linked with it, and `function` is one of its functions. If that
    cannot be loaded or found, the result is `path`, and the caller reports the failure when it loads it.
    Raises: CannotStart, if a private copy is needed and the system does not allow one.
    """
    if host.IS_MACOS:
        return path
    try:
        address = _address_in(ctypes.CDLL(path), function)
    except OSError:
        return path
    if address is None:
        return path
    return _private_copy(_file_at(address)) or path


def _address_in(library: ctypes.CDLL, name: str) -> int | None:
    try:
        return ctypes.cast(library[name], ctypes.c_void_p).value
    except AttributeError:
        return None


def _file_at(address: int) -> str:
    """Return the file of the loaded library that contains an address."""
    description = (ctypes.c_char_p * 4)()  # a Dl_info, which begins with the name of the file
    ctypes.CDLL(None).dladdr(ctypes.c_void_p(address), description)
    return os.fsdecode(description[0] or b"")


@functools.cache
def _private_copy(path: str) -> str | None:
    """Load a private copy of a loaded library and return its path, or return None if none of its names is taken.

    The original is preferred, because processes share its pages, profilers know its symbols, and it needs no permission
    to run code from memory. Libraries that are loaded later do not matter, since Python binds all calls on loading.
    """
    with open(path, "rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY) as image:
        references = _own_references(image)
        library = ctypes.CDLL(path)
        process = ctypes.CDLL(None)
        for name in sorted({reference.name for reference in references}):
            global_address = _address_in(process, name)
            if global_address is not None and global_address != _address_in(library, name):
                break
        else:
            return None
        try:
            _bind(image, references)
            return _load_from_memory(os.path.basename(path), image)
        except OSError as error:
            raise CannotStart(
                f"{path} cannot be used beside the other copy of {name} in this process, and no private copy of it "
                f"could be loaded ({error}). Allow the process to map code from a memfd, and mount /proc."
            ) from None


def _own_references(image: mmap.mmap) -> list[_OwnReference]:
    _, table_offset, section_count = _HEADER.unpack_from(image)
    table = image[table_offset : table_offset + section_count * _SECTION.size]
    sections = [_Section(*fields) for fields in _SECTION.iter_unpack(table)]
    references = []
    for relocations in sections:
        if relocations.kind != _SHT_RELA or sections[relocations.linked_section].kind != _SHT_DYNSYM:
            continue
        symbols = sections[relocations.linked_section]
        names = sections[symbols.linked_section]
        entries = image[relocations.offset : relocations.offset + relocations.size]
        for position, (action, addend) in enumerate(_RELOCATION.iter_unpack(entries)):
            symbol_number = action >> 32
            if not symbol_number:
                continue
            symbol_offset = symbols.offset + symbol_number * _SYMBOL.size
            name_offset, symbol_info, home_section, value = _SYMBOL.unpack_from(image, symbol_offset)
            if home_section == _SHN_UNDEF or symbol_info & 0xF not in _PLAIN_SYMBOL_TYPES:
                continue
            name_start = names.offset + name_offset
            name = image[name_start : image.find(b"\0", name_start)].decode()
            entry_end = relocations.offset + (position + 1) * _RELOCATION.size
            references.append(_OwnReference(name, entry_end - _RELOCATION_ACTION.size, value + addend))
    return references


def _bind(image: mmap.mmap, references: list[_OwnReference]) -> None:
    """Turn references by name into offsets from the library's start."""
    machine = _HEADER.unpack_from(image)[0]
    if machine not in _RELATIVE_RELOCATIONS:
        raise OSError("Pynori makes such copies only on x86-64 and arm64")
    for reference in references:
        _RELOCATION_ACTION.pack_into(
            image, reference.action_offset, _RELATIVE_RELOCATIONS[machine], reference.target_offset
        )


def _load_from_memory(name: str, image: mmap.mmap) -> str:
    """Load a library from its bytes, and return a path that leads to it. Its descriptor stays open for that path."""
    descriptor = host.offer_memory_file(name)
    if descriptor is None:
        raise OSError("the system has no files in memory")
    # The loader knows a library by its path, and a daemon may close the descriptor and reuse its number. The number of
    # slashes makes each path unique.
    path = f"{host.DESCRIPTOR_LINKS}{'/' * next(_copy_numbers)}{descriptor}"
    try:
        with open(descriptor, "wb", closefd=False) as file:
            file.write(image)
        ctypes.CDLL(path)
    except OSError:
        os.close(descriptor)
        raise
    return path
