"""Lets releases before storage format 12 read their log under Valgrind.

They get the page size from the kernel's auxiliary vector, which points to memory that Valgrind
has unmapped. If that call fails, they read /proc/self/auxv instead, which Valgrind corrects.
"""

import ctypes
import platform
import struct

PRCTL_NUMBERS = {"x86_64": 157, "aarch64": 167}
PR_SET_SECCOMP, PR_SET_NO_NEW_PRIVS, PR_GET_AUXV = 22, 38, 0x41555856
SECCOMP_MODE_FILTER = 2
LOAD, SKIP_UNLESS_EQUAL, RETURN = 0x20, 0x15, 0x06
NUMBER_AT, FIRST_ARGUMENT_AT = 0, 16
ALLOW, FAIL_WITH_EINVAL = 0x7FFF0000, 0x00050016


def hide_auxiliary_vector() -> bool:
    """Makes `prctl(PR_GET_AUXV)` fail here and in all children. Returns false if it cannot."""
    if (number := PRCTL_NUMBERS.get(platform.machine())) is None:
        return False
    # Each instruction has an operation, the instructions to skip, and an operand.
    steps = [
        (LOAD, 0, NUMBER_AT),
        (SKIP_UNLESS_EQUAL, 3, number),
        (LOAD, 0, FIRST_ARGUMENT_AT),
        (SKIP_UNLESS_EQUAL, 1, PR_GET_AUXV),
        (RETURN, 0, FAIL_WITH_EINVAL),
        (RETURN, 0, ALLOW),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HxBI", *step) for step in steps))
    program = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))
    return prctl(PR_SET_NO_NEW_PRIVS, 1, 0) and prctl(
        PR_SET_SECCOMP, SECCOMP_MODE_FILTER, ctypes.addressof(program)
    )


def prctl(option: int, first: int, second: int) -> bool:
    arguments = map(ctypes.c_ulong, (first, second, 0, 0))
    return bool(ctypes.CDLL(None).prctl(option, *arguments) == 0)
