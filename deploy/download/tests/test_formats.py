"""Tests the platforms that other machines build for, and the bytes of the wheel."""

import base64
import csv
import hashlib
import struct
import tempfile
import time
import unittest
import zipfile
from pathlib import Path
from unittest import mock

from executable import Platform, platform_of
from inputs import Inputs
from wheel import python_version, write_wheel

X86_64, ARM64, RISCV = 62, 183, 243


def elf(machine: int, library: str = "", *versions: str) -> bytes:
    """A file with one loaded segment, and a dynamic segment that names at most one library."""
    base, dynamic_at, needs_at, strings_at = 0x400000, 176, 240, 512
    strings = f"\0{library}\0".encode()
    needs = struct.pack("<HHIII", 1, len(versions), 1, 16, 0)
    for version in versions:
        needs += struct.pack("<8xII", len(strings), 0 if version == versions[-1] else 16)
        strings += f"{version}\0".encode()
    dynamic = struct.pack("<QQ", 5, base + strings_at)
    dynamic += struct.pack("<QQ", 1, 1) if library else b""
    dynamic += struct.pack("<QQ", 0x6FFFFFFE, base + needs_at) if versions else b""
    head = struct.pack("<16sHH12xQ14xHH6x", b"\x7fELF\x02\x01", 3, machine, 64, 56, 2)
    head += struct.pack("<I4xQQ8xQ16x", 1, 0, base, strings_at + len(strings))
    head += struct.pack("<I4xQQ8xQ16x", 2, dynamic_at, base + dynamic_at, 64)
    return (head + dynamic.ljust(64, b"\0") + needs).ljust(strings_at, b"\0") + strings


def mach_o(major: int, minor: int, library: bytes = b"/usr/lib/libSystem.B.dylib") -> bytes:
    head = struct.pack("<II8xI12x", 0xFEEDFACF, 0x0100000C, 2)
    build = struct.pack("<4I8x", 0x32, 24, 1, major << 16 | minor << 8)
    return head + build + struct.pack("<3I12x40s", 0xC, 64, 24, library)


def build_wheel(folder: str) -> Path:
    program = elf(ARM64)
    licenses = {"LICENSE": b"text"}
    inputs = Inputs(Path(), program, platform_of(program), "1.2.3", "Apache-2.0", licenses, 6)
    return write_wheel(inputs, Path(folder))


class Formats(unittest.TestCase):
    def test_the_platform_is_read_from_the_program(self) -> None:
        libc = "libc.so.6"
        for program, name, tags in [
            (elf(X86_64), "linux-x86_64", "manylinux_2_17_x86_64 musllinux_1_1_x86_64"),
            (elf(ARM64), "linux-arm64", "manylinux_2_17_aarch64 musllinux_1_1_aarch64"),
            (elf(ARM64, libc, "GLIBC_2.34", "GLIBC_2.9"), "linux-arm64", "manylinux_2_34_aarch64"),
            (elf(X86_64, libc, "GLIBC_2.2.5"), "linux-x86_64", "manylinux_2_17_x86_64"),
            (elf(X86_64, libc, "GLIBC_ABI_DT_RELR"), "linux-x86_64", "manylinux_2_36_x86_64"),
            (elf(X86_64, libc, "GLIBC_2.4", "GLIBC_PRIVATE"), "linux-x86_64", "linux_x86_64"),
            (elf(X86_64, "libssl.so.3", "GLIBC_2.4"), "linux-x86_64", "linux_x86_64"),
            (elf(X86_64, "libc.musl-x86_64.so.1"), "linux-x86_64", "linux_x86_64"),
            (mach_o(11, 0), "macos-arm64", "macosx_11_0_arm64"),
            (mach_o(12, 3), "macos-arm64", "macosx_13_0_arm64"),
        ]:
            with self.subTest(tags):
                self.assertEqual(platform_of(program), Platform(name, tuple(tags.split())))

    def test_other_files_are_refused(self) -> None:
        for program, error in [
            (b"#!/bin/sh\n", "not a 64-bit program"),
            (elf(RISCV), "ELF machine 243"),
            (elf(X86_64)[:300], "truncated"),
            (mach_o(11, 0)[:40], "truncated"),
            (mach_o(11, 0, b"/opt/homebrew/lib/libz.dylib"), "not part of macOS"),
        ]:
            with self.subTest(error), self.assertRaisesRegex(ValueError, error):
                platform_of(program)

    def test_versions_get_their_python_form(self) -> None:
        versions = map(python_version, ["0.1.0", "1.0.0-rc.1", "1.0.0-beta2"])
        self.assertEqual(list(versions), ["0.1.0", "1.0.0rc1", "1.0.0b2"])
        self.assertRaises(ValueError, python_version, "1.0.0-nightly")

    def test_the_record_describes_every_file(self) -> None:
        record = "ferromq-1.2.3.dist-info/RECORD"
        with tempfile.TemporaryDirectory() as folder, zipfile.ZipFile(build_wheel(folder)) as wheel:
            rows = list(csv.reader(wheel.read(record).decode().splitlines()))
            self.assertEqual([row[0] for row in rows], wheel.namelist())
            self.assertEqual(rows.pop(), [record, "", ""])
            for name, digest, size in rows:
                data = wheel.read(name)
                recorded = base64.urlsafe_b64decode(digest.removeprefix("sha256=") + "=")
                self.assertEqual((recorded, int(size)), (hashlib.sha256(data).digest(), len(data)))

    def test_a_later_build_has_the_same_bytes(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            first = build_wheel(folder).read_bytes()
            with mock.patch("time.time", return_value=time.time() + 3600):
                self.assertEqual(build_wheel(folder).read_bytes(), first)
