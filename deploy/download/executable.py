"""Reads the platform that a program needs from its ELF or Mach-O headers."""

import re
import struct
from collections.abc import Iterator
from dataclasses import dataclass

PT_LOAD, PT_DYNAMIC, PT_INTERP = 1, 2, 3
DT_NULL, DT_NEEDED, DT_STRTAB, DT_VERNEED = 0, 1, 5, 0x6FFFFFFE
LC_LOAD_DYLIB, LC_BUILD_VERSION = 0xC, 0x32
CPU_TYPE_ARM64, PLATFORM_MACOS = 0x0100000C, 1

# The ELF machine number, with the CPU's name in an archive and in a wheel tag.
MACHINES = {62: ("x86_64", "x86_64"), 183: ("arm64", "aarch64")}
# The oldest glibc that has a manylinux tag for both CPUs.
GLIBC_MIN = (2, 17)
# Libraries that every manylinux system has.
SYSTEM_LIBRARY = re.compile(r"(lib(c|m|dl|rt|util|pthread|gcc_s)|ld-linux-[\w-]+)\.so\.\d+")


@dataclass(frozen=True)
class Platform:
    """The platform's name in archives, and its tags in wheels."""

    name: str
    wheel_tags: tuple[str, ...]


def platform_of(program: bytes) -> Platform:
    """Raises ValueError unless the program is for a platform that has release files."""
    try:
        # 64 bits, little-endian.
        if program.startswith(b"\x7fELF\x02\x01"):
            return linux_platform(program)
        if program.startswith(b"\xcf\xfa\xed\xfe"):
            return macos_platform(program)
    except struct.error as error:
        raise ValueError("the program is truncated or damaged; build it again") from error
    raise ValueError("the file is not a 64-bit program for Linux or macOS")


def linux_platform(program: bytes) -> Platform:
    (machine,) = struct.unpack_from("<H", program, 18)
    if machine not in MACHINES:
        raise ValueError(f"the program is for ELF machine {machine}, not for x86-64 or arm64")
    name, cpu = MACHINES[machine]
    elf = Elf(program)
    libraries = elf.libraries()
    tags: tuple[str, ...]
    if not libraries and not any(it.kind == PT_INTERP for it in elf.segments):
        tags = (manylinux(GLIBC_MIN, cpu), f"musllinux_1_1_{cpu}")
    elif all(map(SYSTEM_LIBRARY.fullmatch, libraries)) and (glibc := glibc_of(elf)):
        tags = (manylinux(glibc, cpu),)
    else:
        # This tag promises nothing about the libraries of other machines.
        tags = (f"linux_{cpu}",)
    return Platform(f"linux-{name}", tags)


def manylinux(glibc: tuple[int, int], cpu: str) -> str:
    return f"manylinux_{glibc[0]}_{glibc[1]}_{cpu}"


@dataclass(frozen=True)
class Segment:
    kind: int
    offset: int
    address: int
    size: int


class Elf:
    """The parts of an ELF file that the dynamic loader reads."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        table, entry_size, count = struct.unpack_from("<Q14xHH", data, 32)
        self.segments = [
            Segment(*struct.unpack_from("<I4xQQ8xQ", data, table + index * entry_size))
            for index in range(count)
        ]
        if any(it.offset + it.size > len(data) for it in self.segments if it.size):
            raise struct.error("a segment ends after the file")

    def libraries(self) -> list[str]:
        return [self.string(index) for index in self.dynamic(DT_NEEDED)]

    def symbol_versions(self) -> Iterator[str]:
        for address in self.dynamic(DT_VERNEED):
            for library in self.linked_list(self.offset(address)):
                (first,) = struct.unpack_from("<I", self.data, library + 8)
                for version in self.linked_list(library + first):
                    yield self.string(struct.unpack_from("<I", self.data, version + 8)[0])

    def linked_list(self, offset: int) -> Iterator[int]:
        """Elf64_Verneed and Elf64_Vernaux both end with the distance to the next entry."""
        while True:
            yield offset
            (distance,) = struct.unpack_from("<I", self.data, offset + 12)
            if distance == 0:
                return
            offset += distance

    def dynamic(self, wanted: int) -> Iterator[int]:
        for segment in (it for it in self.segments if it.kind == PT_DYNAMIC):
            entries = self.data[segment.offset : segment.offset + segment.size]
            for tag, value in struct.iter_unpack("<QQ", entries):
                if tag == DT_NULL:
                    break
                if tag == wanted:
                    yield value

    def string(self, index: int) -> str:
        start = self.offset(next(self.dynamic(DT_STRTAB), -1)) + index
        return self.data[start : self.data.index(0, start)].decode()

    def offset(self, address: int) -> int:
        for it in self.segments:
            if it.kind == PT_LOAD and it.address <= address < it.address + it.size:
                return it.offset + address - it.address
        raise struct.error("an address is outside all segments")


def glibc_of(elf: Elf) -> tuple[int, int] | None:
    """The oldest glibc that loads the program, or None if the symbol versions do not tell."""
    needed = []
    for name in elf.symbol_versions():
        if match := re.fullmatch(r"GLIBC_(\d+)\.(\d+)(\.\d+)?", name):
            needed.append((int(match[1]), int(match[2])))
        elif name == "GLIBC_ABI_DT_RELR":
            # Packed relocations came with this release.
            needed.append((2, 36))
        elif name.startswith("GLIBC_"):
            return None
    return max(GLIBC_MIN, *needed) if needed else None


def macos_platform(program: bytes) -> Platform:
    cpu, count = struct.unpack_from("<I8xI", program, 4)
    if cpu != CPU_TYPE_ARM64:
        raise ValueError("the program is for macOS, but not for Apple silicon")
    offset, major = 32, None
    for _ in range(count):
        command, size, first, second = struct.unpack_from("<4I", program, offset)
        if command == LC_BUILD_VERSION and first == PLATFORM_MACOS:
            # Installers accept only the minor version 0 from macOS 11 on, so 12.3 becomes 13.0.
            major = (second + 0xFFFF) >> 16
        elif command == LC_LOAD_DYLIB:
            library = program[offset + first : offset + size].split(b"\0")[0].decode()
            if not library.startswith(("/usr/lib/", "/System/")):
                raise ValueError(f"the program needs {library}, which is not part of macOS")
        offset += size
    if major is None:
        raise ValueError("the program does not name a minimum version of macOS")
    return Platform("macos-arm64", (f"macosx_{major}_0_arm64",))
